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

// This file serves the messages of the extended protocol. Those of a query are passed on without waiting for the
// answer, under the name that the statement has in the session. For any other statement the worker answers Parse, Bind
// and Describe itself, and acts at Execute.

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
		c.statements.set("", nil) // also if this Parse fails
	} else if err := c.statements.mayName(name, len(sql), &w.e.cfg); err != nil {
		return err
	}
	st := last
	if len(name) > 0 || last == nil || !bytes.Equal(last.SQL, sql) || !slices.Equal(last.Types, types) {
		var err error
		if st, err = w.newStatement(sql, types, len(name) > 0); err != nil {
			return err
		}
	} else if len(last.Scanned.Literals) > 0 || last.Signature != 0 {
		st = new(*last) // a session that still has the last one has read its literals or columns at another time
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

const cureOfStatements = "Close those that are not needed, or raise postgres."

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

// parseInSession has a server parse a new statement.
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
	rewritten := st.Plan.ReadsLastValues() || st.Plan.Signals() // at Bind, and then it has another route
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

func (w *worker) chooseToParse(st *exec.Statement) (*txn.Session, error) {
	return w.Router().ChooseToParse(st, w.c.portals.unnamed.statement != nil)
}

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
		return sqlerr.Refuse(sqlerr.LimitExceeded, cureOfStatements+"max_statements.",
			"a transaction can have at most %d portals", w.e.cfg.MaxStatements)
	}
	if len(b.Portal) > 0 && w.c.portals.get(b.Portal).binding != nil {
		return duplicatePortal(b.Portal)
	}
	if !st.Is(plan.Query) {
		return w.bindControl(m, st)
	}
	if st.Plan.Procedural { // it may commit if it ends the batch, however the messages were cut into packets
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

func duplicatePortal(name []byte) error {
	return sqlerr.Refuse(sqlerr.DuplicatePortal, "", "cursor %q already exists", name)
}

// bindControl makes the portal of a statement that is no query.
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

// reference decodes a Describe or a Close.
func reference(m wire.Message) (of byte, name []byte, err error) {
	body := m.Body()
	of, name = body.Byte(), body.Text()
	if !body.Whole() || of != wire.OfStatement && of != wire.OfPortal {
		return 0, nil, errMalformed
	}
	return of, name, nil
}

func (w *worker) describe(m wire.Message) error {
	of, name, err := reference(m)
	switch {
	case err != nil:
		return err
	case of == wire.OfStatement:
		return w.describeStatement(name)
	}
	switch p := w.c.portals.get(name); {
	case p.exhausted != nil:
		return w.describeExhausted(m, p)
	case p.statement != nil && !p.statement.Is(plan.Query):
		return w.describeControl(p.statement, p.binding)
	}
	_, err = w.forwardToPortal(m, name)
	return err
}

// describeExhausted has a session describe the unnamed portal, whose rows have come from the cache.
func (w *worker) describeExhausted(m wire.Message, p portal) error {
	s, there, err := w.prepareToDescribe(p.statement)
	if err == nil {
		s.Bind(nil, there, p.exhausted, backend.Discard)
		s.Forward(m)
	}
	return err
}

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

// prepareToDescribe returns a session that has a query, and the query's name there.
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

// describeControl describes a statement that is no query, or with a binding its portal.
func (w *worker) describeControl(st *exec.Statement, b *wire.Binding) error {
	if err := w.drain(); err != nil {
		return err
	}
	explains := st.Is(plan.ExplainRoute)
	if b == nil {
		types := make([]uint32, parametersOf(st)) // for 0, drivers send any value as text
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

// forwardToPortal sends a message to the session that has a portal. That may be a cursor of DECLARE.
func (w *worker) forwardToPortal(m wire.Message, name []byte) (s *txn.Session, err error) {
	tx := w.c.Transaction()
	if err := tx.Usable(); err != nil {
		return nil, err
	}
	if p := w.c.portals.unnamed; len(name) == 0 && (p.statement == nil || p.exhausted != nil) { // the session may have it still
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
	case m.Kind() == wire.Execute && !w.c.portals.get(name).plain:
		s.ForwardExecute(m, name)
	default:
		s.Forward(m)
	}
	return s, err
}

func (w *worker) execute(m wire.Message) error {
	body := m.Body()
	name := body.Text()
	limit := max(int(int32(body.Uint32())), 0)
	if !body.Whole() {
		return errMalformed
	}
	w.c.Transaction() // whose end frees the portal
	p := w.c.portals.get(name)
	first := !p.executed
	if w.record.execute(p.statement, limit, p.executed); p.statement != nil && !p.executed {
		p.executed = true
		w.c.portals.set(name, p)
	}
	if p.served != nil {
		var err error
		if p, err = w.resumeServed(p); err != nil {
			return err
		}
	}
	switch st := p.statement; {
	case p.exhausted != nil:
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
	case p.done:
		return sqlerr.Refuse(sqlerr.WrongState, "", "portal %q cannot be run", name)
	default:
		p.done = st.Plan != nil
		w.c.portals.set(name, p)
		if st.Is(plan.Set) {
			next, err := w.in.peek(0)
			if err != nil {
				return err
			}
			w.Last = next.Kind() == wire.Sync
		}
		err := w.control(st, p.binding)
		if err == nil {
			w.Out.Confirm()
		}
		return err
	}
}

func (w *worker) close(m wire.Message) error {
	of, name, err := reference(m)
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
