package pgwire

import (
	"errors"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

// query serves a Query. Its statements run one at a time, since each may go to another shard or end the transaction.
func (w *worker) query(m message) error {
	// Only with ReadyForQuery does a server report the settings by which the text has to be scanned.
	if be := w.primary(); be != nil {
		if err := w.settle(be); err != nil {
			return err // so the Query is skipped
		}
	}
	w.batch.synced = true
	body := m.body()
	sql := body.text()
	if !body.whole() {
		return errMalformed
	}
	w.c.statements.set("", nil)
	rest, err := w.plan(sql, &w.current)
	if err != nil {
		return err
	}
	if len(rest) == 0 {
		if err := w.checkSyntax(&w.current); err != nil {
			return err
		}
		if w.mayBeCached(&w.current) {
			if served, err := w.queryCached(&w.current); served || err != nil {
				return err
			}
		}
		return w.runSimple(&w.current)
	}
	w.batch.block = true
	if err := w.eachStatement(sql, w.checkSyntax); err != nil { // a server runs none of them then
		return err
	}
	return w.eachStatement(sql, func(st *statement) error {
		w.out.confirm()
		if err := w.runSimple(st); err != nil {
			return err
		}
		return w.drain()
	})
}

func (w *worker) eachStatement(sql []byte, do func(*statement) error) error {
	for rest := sql; len(rest) > 0; {
		before := sql[:len(sql)-len(rest)]
		var err error
		if rest, err = w.plan(rest, &w.current); err == nil {
			err = do(&w.current)
		}
		if err != nil {
			return positionAfter(before, err)
		}
	}
	return nil
}

// checkSyntax asks a server about a text that the sidecar cannot parse, so that the client gets the server's error.
func (w *worker) checkSyntax(st *statement) error {
	if st.plan == nil || !st.plan.Unparsed {
		return nil
	}
	be, err := w.attachAnywhere()
	if err != nil {
		return err
	}
	be.parseUnnamed(&statement{sql: st.sql}, discard)
	return w.await(be)
}

func (w *worker) runSimple(st *statement) error {
	if tx := w.c.tx; tx != nil && st.plan != nil {
		tx.portals.dropUnnamed() // a server runs the statement in it
	}
	if !st.isQuery() {
		if st.plan != nil && st.plan.Kind == plan.ExplainRoute {
			return w.explain(st, nil)
		}
		return w.control(st)
	}
	st, err := w.withIDs(st, nil)
	if err != nil {
		return err
	}
	be, p, err := w.choose(st, &noParams)
	if err != nil {
		return err
	}
	if err := w.admit(be, st, p, noArguments); err != nil {
		return err
	}
	if p.method != plan.NoMethod {
		return w.spreadQuery(be, st, p)
	}
	sendQuery(be, st.sql, relay)
	return w.afterStatement(be, st)
}

// positionAfter makes the position in a statement's error count from the beginning of the Query.
func positionAfter(before []byte, err error) error {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Position > 0 {
		pg.Position += int32(utf8.RuneCount(before))
	}
	return err
}

// functionCall stands for any FunctionCall message, by which libpq reads and writes large objects.
var functionCall = &statement{plan: &plan.Statement{Kind: plan.Query, Effects: bind.Writes | bind.Opaque}}

func (w *worker) callFunction(m message) error {
	if err := w.drain(); err != nil {
		return err
	}
	w.batch.synced = true
	tx := w.transaction()
	if err := tx.usable(); err != nil {
		return err
	}
	w.route = plan.Route{Target: plan.Home}
	p, err := place(w.e.deps.Topology.Current(), &w.route, override{}, w.standingOverride())
	if err != nil {
		return err
	}
	be, err := w.attach(p.shard)
	if err != nil {
		return err
	}
	if err := w.admit(be, functionCall, placement{}, nil); err != nil {
		return err
	}
	be.forward(m)
	return nil
}
