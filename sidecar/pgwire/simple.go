package pgwire

import (
	"errors"
	"slices"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// query serves a Query message. The statements run one at a time, since each may go to another shard or end the
// transaction.
func (w *worker) query(m wire.Message) error {
	// Only with ReadyForQuery does a server report the settings by which the text has to be scanned.
	if s := w.c.Session(); s != nil {
		if err := s.Settle(); err != nil {
			// An earlier message has failed, so the Query is skipped, as it would be on a server.
			return err
		}
	}
	w.Synced = true
	body := m.Body()
	sql := body.Text()
	if !body.Whole() {
		return errMalformed
	}
	w.c.statements.set("", nil)
	rest, err := w.Router().Analyze(sql, &w.current)
	if err != nil {
		return err
	}
	if len(rest) == 0 {
		w.record.execute(&w.current, 0, false)
		if err := w.checkSyntax(&w.current); err != nil {
			return err
		}
		if r := w.cachedReadFor(&w.current); r != nil {
			if served, err := r.query(&w.current); served || err != nil {
				return err
			}
		}
		if served, err := w.results.query(&w.current); served || err != nil {
			return err
		}
		return w.runSimple(&w.current)
	}
	w.MultiStatement = true
	if setter := (localSetter{w}); setter.applies(&w.current) {
		if served, err := setter.queryAll(sql); served || err != nil {
			return err
		}
	}
	if served, err := serveCaughtInsert(w, sql); served {
		return err
	}
	// If one statement has a syntax error, a server runs none of them.
	if err := w.eachStatement(sql, w.checkSyntax); err != nil {
		return err
	}
	backslashes := w.c.Dialect().Backslashes
	return w.eachStatement(sql, func(st *exec.Statement) error {
		w.Out.Confirm()
		w.record.execute(st, 0, false)
		if w.c.Dialect().Backslashes != backslashes && hasBackslashInString(&st.Scanned) {
			return errOtherEscapes()
		}
		if err := w.runSimple(st); err != nil {
			return err
		}
		return w.drain()
	})
}

// errOtherEscapes returns the refusal of a statement whose strings would get other values than on a server. A server
// reads all statements of a Query before it runs the first, so a change of standard_conforming_strings counts only from
// the next Query.
func errOtherEscapes() error {
	return sqlerr.Refuse(sqlerr.NotSupported, "Send the SET by itself, or write the string as E'...'.",
		"a string has a backslash, and an earlier statement of the same message has changed standard_conforming_strings")
}

// hasBackslashInString reports whether standard_conforming_strings decides the value of one of a text's strings.
func hasBackslashInString(text *syntax.Scanned) bool {
	return slices.ContainsFunc(text.Literals, func(l syntax.Literal) bool {
		plain := l.Kind == syntax.StringLiteral || l.Kind == syntax.NationalStringLiteral
		return l.Kind == syntax.BackslashStringLiteral || plain && slices.Contains(text.Text[l.Start:l.End], '\\')
	})
}

// eachStatement analyzes the statements of sql one after the other into w.current, and calls do for each. It stops at
// the first error, whose position it makes count from the beginning of sql.
func (w *worker) eachStatement(sql []byte, do func(*exec.Statement) error) error {
	for rest := sql; len(rest) > 0; {
		before := sql[:len(sql)-len(rest)]
		var err error
		if rest, err = w.Router().Analyze(rest, &w.current); err == nil {
			err = do(&w.current)
		}
		if err != nil {
			return positionAfter(before, err)
		}
	}
	return nil
}

// checkSyntax has a server parse st if the sidecar could not, so that the client gets the server's own error. It
// returns nil if either can parse st.
func (w *worker) checkSyntax(st *exec.Statement) error {
	if st.Plan == nil || !st.Plan.Unparsed {
		return nil
	}
	s, err := w.c.Transaction().AttachAnywhere()
	if err == nil {
		err = s.Parse(&wire.Statement{SQL: st.SQL}, backend.Discard)
	}
	if err != nil {
		return err
	}
	return s.Await()
}

// runSimple runs one statement of a Query: the worker answers it itself, or sends it to the shards. The answer of a
// query in one session may still be under way when runSimple returns.
func (w *worker) runSimple(st *exec.Statement) error {
	if st.Plan != nil {
		// A server runs the statement in the unnamed portal, which replaces the client's.
		w.c.portals.dropUnnamed()
	}
	if f := w.c.restoreFilter(); f != nil && st.Plan != nil {
		if skipped, err := f.query(w, st); skipped || err != nil {
			return err
		}
	}
	if w.answerIdleReset(st) {
		return nil
	}
	if !st.Is(plan.Query) {
		return w.control(st, nil)
	}
	if setter := (localSetter{w}); setter.applies(st) {
		if served, err := setter.query(st); served || err != nil {
			return err
		}
	}
	p, err := w.start(st, nil)
	switch {
	case err != nil:
		return err
	case p.watch != nil:
		return w.runWatched(p, nil, 0)
	case p.execution != nil:
		return w.runOnShards(p.execution, 0)
	}
	return w.afterStatement(w.c.Session(), p)
}

// positionAfter adds the characters of before to the position in err, and returns err. before is the text of the Query
// ahead of the failed statement, so that the position then counts from the beginning of the Query.
func positionAfter(before []byte, err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Position > 0 {
		pg.Position += int32(utf8.RuneCount(before))
	}
	return err
}

// callFunction serves a FunctionCall message, which drivers send for large objects. It forwards the message to a
// session, unless it would restore one of ringside's own large objects from a dump. Like a Query, the message is
// answered with ReadyForQuery.
func (w *worker) callFunction(m wire.Message) error {
	if err := w.drain(); err != nil {
		return err
	}
	w.Synced = true
	if f := w.c.restoreFilter(); f != nil {
		if skipped, err := f.call(w, m); skipped || err != nil {
			return err
		}
	}
	s, err := w.Router().ChooseForFunctionCall()
	if err == nil {
		s.Forward(m)
	}
	return err
}
