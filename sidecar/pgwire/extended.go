package pgwire

import (
	"bytes"
	"cmp"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/txn"
)

// This file serves the messages of the extended protocol. The worker forwards the messages of a query without waiting
// for the answer, under the name that the statement has in the session. For a control statement the worker answers
// Parse, Bind and Describe itself, and acts at Execute.

// parse serves a Parse message, and adds the statement to the client's prepared statements. If a cache can answer an
// unnamed statement, parse also serves the Bind, Describe and Execute that follow.
func (w *worker) parse(m wire.Message) error {
	c := w.c
	body := m.Body()
	name := body.Text()
	sql := body.Text()
	types := body.Types(nil)
	if !body.Whole() {
		return errMalformed
	}
	last := c.statements.unnamed
	if len(name) == 0 {
		// As on a server, the unnamed statement is gone even if this Parse fails.
		c.statements.set("", nil)
	} else if err := c.statements.checkNewName(name, len(sql), &w.e.cfg); err != nil {
		return err
	}
	st := last
	if len(name) > 0 || last == nil || !bytes.Equal(last.SQL, sql) || !slices.Equal(last.Types, types) {
		var err error
		if st, err = w.newStatement(sql, types, len(name) > 0); err != nil {
			return err
		}
	} else if len(last.Scanned.Literals) > 0 || last.Signature != 0 {
		// The text is the same, but the statement must be a new one. A session that still has the last one has read its
		// literals or its columns at another time.
		st = new(*last)
		st.Signature = 0
	}
	w.record.parse(st)
	var served bool
	var err error
	if r := w.cachedReadFor(st); r != nil && len(name) == 0 {
		served, err = r.execute(st, m, true)
	}
	if !served && err == nil && len(name) == 0 {
		served, err = w.results.execute(st, m, true)
	}
	if !served && err == nil {
		st, err = w.parseAnywhere(name, st)
	}
	if err == nil {
		c.statements.set(string(name), st)
	}
	return err
}

// statementsHintPrefix begins the hint of an error about too many statements or portals. The name of a setting
// completes it.
const statementsHintPrefix = "Close those that are not needed, or raise postgres."

// newStatement analyzes the text of a Parse, and returns a statement that shares no memory with the client's input.
// types are the declared parameter types, and named is false for the unnamed statement. It fails if sql has several
// statements. It overwrites w.current.
func (w *worker) newStatement(sql []byte, types []uint32, named bool) (*exec.Statement, error) {
	rest, err := w.Router().Analyze(sql, &w.current)
	switch {
	case err != nil:
		return nil, err
	case len(rest) > 0:
		return nil, sqlerr.Refuse(sqlerr.Syntax, "", "cannot insert multiple commands into a prepared statement")
	}
	return &exec.Statement{
		Statement: wire.Statement{SQL: bytes.Clone(sql), Types: types, Named: named},
		Scanned:   w.current.Scanned.Clone(), Plan: w.current.Plan,
	}, nil
}

// parseInSession sends the Parse of st, which the client calls name, to a session, whose answer is relayed. It first
// waits for the client's next message: if the Bind follows, its parameters normally choose the shard. For a statement
// that is not routed, such as BEGIN or SET, the worker answers ParseComplete itself.
func (w *worker) parseInSession(name []byte, st *exec.Statement) error {
	if err := w.c.Transaction().Usable(); err != nil && st.Plan != nil && !endsTransaction(st) {
		return err
	}
	if !st.Is(plan.Query) {
		return w.answer(wire.ParseComplete)
	}
	bound, err := w.in.peekBind(name, &w.binding)
	if err != nil {
		return err
	}
	var s *txn.Session
	// Such a statement is rewritten at Bind, and then it has another route.
	rewritten := st.Plan.ReadsLastValues() || st.Plan.Signals()
	if bound && !st.Plan.Unparsed && !rewritten {
		w.binding.Params.Types = st.Types
		s, _, err = w.Router().Choose(st, &w.binding.Params)
	} else {
		s, err = w.chooseToParse(st)
	}
	if err == nil && st.Named {
		err = s.Identify(st)
	}
	if err != nil {
		return err
	}
	return s.Parse(&st.Statement, backend.Relay)
}

// chooseToParse returns a session that can parse or describe st while the values of its parameters are not known.
func (w *worker) chooseToParse(st *exec.Statement) (*txn.Session, error) {
	return w.Router().ChooseToParse(st, w.c.portals.unnamed.statement != nil)
}

// bind serves a Bind message. If the answer needs no session, as after a cache hit, bind serves the Describe and
// Execute that follow too. Otherwise it makes the portal, for which a query is routed and sent to its session.
func (w *worker) bind(m wire.Message) error {
	b := &w.binding
	if !b.Decode(m) {
		return errMalformed
	}
	st, err := w.c.statements.lookUp(b.Statement)
	if err != nil {
		return err
	}
	w.record.bind(st)
	if r := w.cachedReadFor(st); r != nil {
		if served, err := r.execute(st, m, false); served || err != nil {
			return err
		}
	}
	if served, err := w.results.execute(st, m, false); served || err != nil {
		return err
	}
	if setter := (localSetter{w}); st.Is(plan.Query) && setter.applies(st) {
		if served, err := setter.execute(st, m); served || err != nil {
			return err
		}
	}
	tx := w.c.Transaction()
	if len(b.Portal) > 0 && len(w.c.portals.named) >= w.e.cfg.MaxStatements {
		return sqlerr.Refuse(sqlerr.LimitExceeded, statementsHintPrefix+"max_statements.",
			"a transaction can have at most %d portals", w.e.cfg.MaxStatements)
	}
	if len(b.Portal) > 0 && w.c.portals.get(b.Portal).binding != nil {
		return duplicatePortal(b.Portal)
	}
	if !st.Is(plan.Query) {
		return w.bindControl(m, st)
	}
	// Procedural code may commit only if it ends the batch. The worker waits for the messages that decide this, so that
	// it does not matter how they were cut into packets.
	if st.Plan.Procedural {
		if _, _, err := executionIn(w.in.peek, 0); err != nil {
			return err
		}
	}
	b.Params.Types = st.ParameterTypes()
	bound, err := w.start(st, b)
	if err != nil {
		w.checkRecalled(st, err)
		return err
	}
	if w.c.portals.set(b.Portal, bound); len(b.Portal) > 0 {
		tx.Pin()
	}
	return nil
}

// duplicatePortal returns a server's error for a Bind to a portal that already exists.
func duplicatePortal(name []byte) error {
	return sqlerr.Refuse(sqlerr.DuplicatePortal, "", "cursor %q already exists", name)
}

// bindControl serves the Bind m of st, a control statement such as BEGIN, SET or DDL. It checks the Bind as a server
// would, and keeps a copy in the portal for Execute. No session is sent anything.
func (w *worker) bindControl(m wire.Message, st *exec.Statement) error {
	tx := w.c.Current()
	b := &wire.Binding{}
	b.Decode(bytes.Clone(m))
	b.Params.Types = st.Types
	if got, want := len(b.Params.Values), parametersOf(st); got != want {
		return sqlerr.Refuse(sqlerr.ProtocolViolation, "",
			"bind message supplies %d parameters, but prepared statement %q requires %d", got, b.Statement, want)
	}
	if err := tx.Usable(); err != nil && !endsTransaction(st) {
		return err
	}
	if len(b.Portal) > 0 && w.c.portals.get(b.Portal).statement != nil {
		return duplicatePortal(b.Portal)
	}
	err := w.answer(wire.BindComplete)
	if err == nil {
		w.c.portals.set(b.Portal, portal{statement: st, binding: b})
	}
	return err
}

// decodeTarget decodes a Describe or Close message. of is wire.OfStatement or wire.OfPortal, and name names that
// statement or portal.
func decodeTarget(m wire.Message) (of byte, name []byte, err error) {
	body := m.Body()
	of = body.Byte()
	name = body.Text()
	if !body.Whole() || of != wire.OfStatement && of != wire.OfPortal {
		return 0, nil, errMalformed
	}
	return of, name, nil
}

// describe serves a Describe message, of a prepared statement or of a portal.
func (w *worker) describe(m wire.Message) error {
	of, name, err := decodeTarget(m)
	switch {
	case err != nil:
		return err
	case of == wire.OfStatement:
		return w.describeStatement(name)
	}
	switch p := w.c.portals.get(name); {
	case p.servedArguments != nil:
		return w.describeServed(m, p)
	case p.statement != nil && !p.statement.Is(plan.Query):
		return w.describeControl(p.statement, p.binding)
	}
	_, err = w.forwardToPortal(m, name)
	return err
}

// describeServed serves the Describe m of the unnamed portal p, whose rows the sidecar has given without a session.
// No session has that portal, so a session binds it just to describe it.
func (w *worker) describeServed(m wire.Message, p portal) error {
	s, there, err := w.prepareToDescribe(p.statement)
	if err == nil {
		s.Bind(nil, there, p.servedArguments, backend.Discard)
		s.Forward(m)
	}
	return err
}

// describeStatement gives the client the parameter types and the columns of its prepared statement name. A session
// describes a statement that is routed to shards, and the sidecar any other, such as BEGIN or SET.
func (w *worker) describeStatement(name []byte) error {
	st, err := w.c.statements.lookUp(name)
	if err != nil {
		return err
	}
	if !st.Is(plan.Query) {
		return w.describeControl(st, nil)
	}
	s, there, err := w.prepareToDescribe(st)
	if err == nil {
		s.DescribeStatement(there, backend.Relay)
	}
	return err
}

// prepareToDescribe returns a session in which the query st is prepared, and the name that st has there.
func (w *worker) prepareToDescribe(st *exec.Statement) (s *txn.Session, there string, err error) {
	if err = w.c.Transaction().Usable(); err != nil {
		return nil, "", err
	}
	if s, err = w.chooseToParse(st); err == nil {
		st, err = s.AsPrepared(st)
	}
	if err == nil {
		there, err = s.NameOfClients(&st.Statement)
	}
	return s, there, err
}

// describeControl answers a Describe of st, a control statement such as BEGIN, SET or DDL, without asking a server. If
// b is not nil, the Describe is of the portal with that binding, and so the answer has no parameter types.
func (w *worker) describeControl(st *exec.Statement, b *wire.Binding) error {
	if err := w.drain(); err != nil {
		return err
	}
	explains := st.Is(plan.ExplainRoute)
	if b == nil {
		// An undeclared type stays 0, for which drivers send any value as text.
		types := make([]uint32, parametersOf(st))
		copy(types, st.Types)
		w.Out.Write(wire.AppendTypes(wire.AppendHeader(nil, wire.ParameterDescription, 2+4*len(types)), types))
	}
	if explains {
		w.Out.Write(explainColumns(b))
	} else {
		w.Out.WriteEmpty(wire.NoData)
	}
	return nil
}

// forwardToPortal sends m, a Describe or an Execute, to the session that has the portal name, and returns that session.
// The portal may be a cursor that DECLARE has opened.
func (w *worker) forwardToPortal(m wire.Message, name []byte) (s *txn.Session, err error) {
	tx := w.c.Transaction()
	if err := tx.Usable(); err != nil {
		return nil, err
	}
	// The worker refuses a missing unnamed portal itself, since the session may still have an earlier one.
	unnamed := &w.c.portals.unnamed
	if len(name) == 0 && (unnamed.statement == nil || unnamed.servedArguments != nil) {
		return nil, sqlerr.Refuse(sqlerr.NoPortal, "", `portal "" does not exist`)
	}
	if shard := cmp.Or(w.c.portals.get(name).shard, w.c.CursorShard(name)); shard != "" {
		s, err = tx.Attach(shard)
	} else {
		s, err = tx.AttachAnywhere()
	}
	if err == nil && m.Kind() == wire.Execute {
		s.BeforeExecute(w.c.portals.get(name).statement)
	}
	switch {
	case err != nil:
	case m.Kind() == wire.Execute && !w.c.portals.get(name).withoutOIDs:
		s.ForwardExecute(m, name)
	default:
		s.Forward(m)
	}
	return s, err
}

// execute serves an Execute message. It forwards the message to the portal's session, runs the portal on several
// shards, or runs a control statement such as BEGIN or SET.
func (w *worker) execute(m wire.Message) error {
	body := m.Body()
	name := body.Text()
	limit := max(int(int32(body.Uint32())), 0)
	if !body.Whole() {
		return errMalformed
	}
	// This begins a transaction if there is none, since only the end of a transaction frees the portal.
	w.c.Transaction()
	p := w.c.portals.get(name)
	first := !p.executed
	if w.record.execute(p.statement, limit, p.executed); p.statement != nil && !p.executed {
		p.executed = true
		w.c.portals.set(name, p)
	}
	if p.firstRows != nil {
		var err error
		if p, err = w.resumeServed(p); err != nil {
			return err
		}
	}
	switch st := p.statement; {
	case p.servedArguments != nil:
		if err := cmp.Or(w.drain(), w.c.Current().Usable()); err != nil {
			return err
		}
		w.Out.WriteComplete(rowsTag(settingFormOf(st), 0))
		return nil
	case p.watch != nil && first:
		err := w.runWatched(p, wire.AppendExecute(nil, string(name), limit), limit)
		if err == nil {
			w.Out.Confirm()
		}
		return err
	case p.execution != nil:
		err := w.runOnShards(p.execution, limit)
		if err == nil {
			w.Out.Confirm()
		}
		return err
	case st == nil || st.Is(plan.Query):
		s, err := w.forwardToPortal(m, name)
		if err != nil || st == nil {
			return err
		}
		return w.afterStatement(s, p)
	case st.Is(plan.ExplainRoute):
		return w.control(st, p.binding)
	case p.controlDone:
		return sqlerr.Refuse(sqlerr.WrongState, "", "portal %q cannot be run", name)
	default:
		p.controlDone = st.Plan != nil
		w.c.portals.set(name, p)
		if st.Is(plan.Set) {
			next, err := w.in.peek(0)
			if err != nil {
				return err
			}
			w.SyncIsNext = next.Kind() == wire.Sync
		}
		err := w.control(st, p.binding)
		if err == nil {
			w.Out.Confirm()
		}
		return err
	}
}

// close serves a Close message, which frees one of the client's prepared statements or portals. It does not close the
// connection.
func (w *worker) close(m wire.Message) error {
	of, name, err := decodeTarget(m)
	if err != nil {
		return err
	}
	if of == wire.OfStatement {
		if err = w.answer(wire.CloseComplete); err == nil {
			w.c.statements.set(string(name), nil)
		}
		return err
	}
	tx := w.c.Transaction()
	shard := cmp.Or(w.c.portals.get(name).shard, w.c.CursorShard(name))
	w.c.portals.set(name, portal{})
	if w.c.Session() == nil {
		return w.answer(wire.CloseComplete)
	}
	if s := tx.Other(shard); s != nil {
		if err := w.drain(); err != nil {
			return err
		}
		s.Forward(m)
		return s.Settle()
	}
	w.c.Session().Forward(m)
	return nil
}
