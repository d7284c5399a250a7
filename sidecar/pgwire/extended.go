package pgwire

import (
	"bytes"
	"cmp"
	"slices"

	"ringside/internal/sql/plan"
)

// This file serves the messages of the extended protocol. Those of a query are passed on without waiting for the
// answer, under the name that the statement has in the session.

func (w *worker) parse(m message) error {
	c, body := w.c, m.body()
	name, sql, types := body.text(), body.text(), body.types(nil)
	if !body.whole() {
		return errMalformed
	}
	last := c.statements.unnamed
	if len(name) == 0 {
		c.statements.set("", nil) // also if this Parse fails
	} else if err := w.mayName(name, len(sql)); err != nil {
		return err
	}
	st := last
	if len(name) > 0 || last == nil || !bytes.Equal(last.sql, sql) || !slices.Equal(last.types, types) {
		var err error
		if st, err = w.newStatement(sql, types, len(name) > 0); err != nil {
			return err
		}
	}
	var served bool
	var err error
	if len(name) == 0 && w.mayBeCached(st) {
		served, err = w.executeCached(st, m, true)
	}
	if !served && err == nil {
		err = w.parseInSession(name, st)
	}
	if err == nil {
		c.statements.set(string(name), st)
	}
	return err
}

// mayName checks a new named statement against those that the client has.
func (w *worker) mayName(name []byte, size int) error {
	s, cfg := &w.c.statements, &w.e.cfg
	switch {
	case s.get(name) != nil:
		return refuse(stateDuplicateStatement, "", "prepared statement %q already exists", name)
	case len(s.named) >= cfg.MaxStatements:
		return refuse(stateLimitExceeded, cureOfStatements+"max_statements.",
			"a client can have at most %d prepared statements", cfg.MaxStatements)
	case s.size+len(name)+size > cfg.MaxMessage:
		return refuse(stateLimitExceeded, cureOfStatements+"max_message.",
			"the prepared statements of a client can have at most %d bytes", cfg.MaxMessage)
	}
	return nil
}

const cureOfStatements = "Close those that are not needed, or raise postgres."

func (w *worker) newStatement(sql []byte, types []uint32, named bool) (*statement, error) {
	rest, err := w.plan(sql, &w.current)
	switch {
	case err != nil:
		return nil, err
	case len(rest) > 0:
		return nil, refuse(stateSyntax, "", "cannot insert multiple commands into a prepared statement")
	}
	st := &statement{
		sql: bytes.Clone(sql), types: types, scanned: w.current.scanned.Clone(), plan: w.current.plan, named: named,
	}
	if named {
		st.key = keyOf(sql, types, w.c.settings.parsing)
	}
	return st, nil
}

// parseInSession has a server parse a new statement, even if it has done so for another client: this client is owed
// the errors and the columns of today's schema.
func (w *worker) parseInSession(name []byte, st *statement) error {
	if err := w.transaction().usable(); err != nil && st.plan != nil && !st.endsTransaction() {
		return err
	}
	if !st.isQuery() {
		return w.answer(msgParseComplete)
	}
	bound, err := w.peekBind(name)
	if err != nil {
		return err
	}
	var be *backend
	if bound && !st.plan.Unparsed {
		w.binding.params.Types = st.types
		be, _, err = w.choose(st, &w.binding.params)
	} else {
		be, err = w.attachToParse(st)
	}
	if err != nil {
		return err
	}
	p, err := w.parseOn(be, st, relay)
	if p != nil {
		p.parsedFor = st
	}
	return err
}

// parseOn has a session parse a client's statement. It returns nil for an unnamed one.
func (w *worker) parseOn(be *backend, st *statement, use disposition) (*prepared, error) {
	types, err := w.typesOn(be, st.types)
	switch {
	case err != nil:
		return nil, err
	case st.named:
		return be.parseNamed(st, types, use), nil
	}
	be.parseUnnamedAs(st, types, use)
	return nil, nil
}

// peekBind decodes into w.binding the Bind that follows a Parse, if there is one, so that the Parse goes to the right
// shard at once. Waiting for the next message is safe: a client gets no answer before its Flush or Sync.
func (w *worker) peekBind(name []byte) (found bool, err error) {
	m, err := w.peek(0)
	if err == nil && m.kind() == msgDescribe {
		m, err = w.peek(len(m))
	}
	return err == nil && m.kind() == msgBind && w.binding.decode(m) && bytes.Equal(w.binding.statement, name), err
}

// answer gives the client a message without a body, behind the answers that its session owes.
func (w *worker) answer(kind byte) error {
	err := w.drain()
	if err == nil {
		w.out.writeEmpty(kind)
	}
	return err
}

func (w *worker) lookUp(name []byte) (*statement, error) {
	st := w.c.statements.get(name)
	switch {
	case st != nil:
		return st, nil
	case len(name) == 0:
		return nil, refuse(stateNoStatement, "", "unnamed prepared statement does not exist")
	}
	return nil, refuse(stateNoStatement, "", "prepared statement %q does not exist", name)
}

// nameIn returns the name that a client's statement has in a session, and prepares it there if need be.
//
// A server refuses to run a statement whose columns have changed since its Parse. A session that parses it later cannot
// know, and the client would read new rows by the old description. So the signatures are compared here.
func (w *worker) nameIn(be *backend, st *statement) (string, error) {
	if !st.named {
		var err error
		if be.unnamed != st {
			_, err = w.parseOn(be, st, discard)
		}
		return "", err
	}
	p := be.prepared.get(st.key)
	if p != nil && (p.parsedFor == st || p.signature == st.signature && p.signature != 0) {
		return p.name, nil
	}
	p, err := w.parseOn(be, st, discard)
	if err != nil {
		return "", err
	}
	if err := w.await(be); err != nil {
		return "", err
	}
	if p.signature != st.signature {
		err := refuse(stateNotSupported, "", "cached plan must not change result type")
		err.Routine = "RevalidateCachedQuery" // by which drivers know that they should prepare it again
		return "", err
	}
	return p.name, nil
}

func (w *worker) bind(m message) error {
	b := &w.binding
	if !b.decode(m) {
		return errMalformed
	}
	st, err := w.lookUp(b.statement)
	if err != nil {
		return err
	}
	if w.mayBeCached(st) {
		if served, err := w.executeCached(st, m, false); served || err != nil {
			return err
		}
	}
	tx := w.transaction()
	if len(b.portal) > 0 && len(tx.portals.named) >= w.e.cfg.MaxStatements {
		return refuse(stateLimitExceeded, cureOfStatements+"max_statements.",
			"a transaction can have at most %d portals", w.e.cfg.MaxStatements)
	}
	if len(b.portal) > 0 && tx.portals.get(b.portal).binding != nil {
		return duplicatePortal(b.portal)
	}
	if !st.isQuery() {
		return w.bindControl(m, st)
	}
	b.params.Types = st.parameterTypes()
	if st, err = w.withIDs(st, b); err != nil {
		return err
	}
	be, p, err := w.choose(st, &b.params)
	if err != nil {
		return err
	}
	if err := w.admit(be, st, p, b.arguments); err != nil {
		return err
	}
	name, err := w.nameIn(be, st)
	if err != nil {
		return err
	}
	be.conn.SetOut(appendBind(be.conn.Out(len(m)+len(name)), b.portal, name, b.arguments))
	be.expect(reply{to: msgBind, use: relay})
	bound := portal{statement: st, shard: be.shard, plain: be.plainRows(st, b.resultFormats)}
	if p.method != plan.NoMethod {
		// The client's message lacks the parameters that withIDs has added.
		bound.execution = w.newExecution(be, st, name, appendBind(nil, b.portal, name, b.arguments), p)
	}
	tx.portals.set(b.portal, bound)
	tx.pinned = tx.pinned || len(b.portal) > 0
	return nil
}

func duplicatePortal(name []byte) error {
	return refuse(stateDuplicatePortal, "", "cursor %q already exists", name)
}

// bindControl makes the portal of a statement that is no query.
func (w *worker) bindControl(m message, st *statement) error {
	tx, b := w.c.tx, &binding{}
	b.decode(bytes.Clone(m))
	b.params.Types = st.types
	if got, want := len(b.params.Values), st.parameters(); got != want {
		return refuse(stateProtocolViolation, "",
			"bind message supplies %d parameters, but prepared statement %q requires %d", got, b.statement, want)
	}
	if err := tx.usable(); err != nil && !st.endsTransaction() {
		return err
	}
	if len(b.portal) > 0 && tx.portals.get(b.portal).statement != nil {
		return duplicatePortal(b.portal)
	}
	err := w.answer(msgBindComplete)
	if err == nil {
		tx.portals.set(b.portal, portal{statement: st, binding: b})
	}
	return err
}

// reference decodes a Describe or a Close.
func reference(m message) (of byte, name []byte, err error) {
	body := m.body()
	of, name = body.byte(), body.text()
	if !body.whole() || of != ofStatement && of != ofPortal {
		return 0, nil, errMalformed
	}
	return of, name, nil
}

func (w *worker) describe(m message) error {
	of, name, err := reference(m)
	switch {
	case err != nil:
		return err
	case of == ofStatement:
		return w.describeStatement(name)
	}
	if p := w.transaction().portals.get(name); p.statement != nil && !p.statement.isQuery() {
		return w.describeControl(p.statement, p.binding)
	}
	_, err = w.forwardToPortal(m, name)
	return err
}

func (w *worker) describeStatement(name []byte) error {
	st, err := w.lookUp(name)
	if err != nil {
		return err
	}
	if !st.isQuery() {
		return w.describeControl(st, nil)
	}
	if err := w.transaction().usable(); err != nil {
		return err
	}
	be, err := w.attachToParse(st)
	if err != nil {
		return err
	}
	there, err := w.nameIn(be, st)
	if err != nil {
		return err
	}
	be.conn.SetOut(appendReference(be.conn.Out(32), msgDescribe, ofStatement, there))
	be.expect(reply{to: msgDescribe, use: relay})
	return nil
}

// describeControl describes a statement that is no query, or with a binding its portal.
func (w *worker) describeControl(st *statement, b *binding) error {
	if err := w.drain(); err != nil {
		return err
	}
	explains := st.plan != nil && st.plan.Kind == plan.ExplainRoute
	if b == nil {
		types := make([]uint32, st.parameters()) // for 0, drivers send any value as text
		copy(types, st.types)
		w.out.write(appendTypes(appendHeader(nil, msgParameterDescription, 2+4*len(types)), types))
	}
	if explains {
		w.out.write(explainColumns(b))
	} else {
		w.out.writeEmpty(msgNoData)
	}
	return nil
}

// forwardToPortal sends a message to the session that has a portal. That may be a cursor of DECLARE.
func (w *worker) forwardToPortal(m message, name []byte) (be *backend, err error) {
	tx := w.transaction()
	if err := tx.usable(); err != nil {
		return nil, err
	}
	if len(name) == 0 && tx.portals.unnamed.statement == nil { // the session may have it still
		return nil, refuse(stateNoPortal, "", `portal "" does not exist`)
	}
	if shard := cmp.Or(tx.portals.get(name).shard, w.c.cursors[string(name)]); shard != "" {
		be, err = w.attach(shard)
	} else {
		be, err = w.attachAnywhere()
	}
	switch {
	case err != nil:
	case m.kind() == msgExecute && !tx.portals.get(name).plain && be.translates():
		be.executeDescribed(m, name)
	default:
		be.forward(m)
	}
	return be, err
}

func (w *worker) execute(m message) error {
	body := m.body()
	name := body.text()
	limit := max(int(int32(body.uint32())), 0)
	if !body.whole() {
		return errMalformed
	}
	p := w.transaction().portals.get(name)
	switch st := p.statement; {
	case p.execution != nil:
		err := p.execution.run(limit)
		if err == nil {
			w.out.confirm()
		}
		return err
	case st == nil || st.isQuery():
		be, err := w.forwardToPortal(m, name)
		if err != nil || st == nil {
			return err
		}
		return w.afterStatement(be, st)
	case st.plan != nil && st.plan.Kind == plan.ExplainRoute:
		return w.explain(st, p.binding)
	case p.done:
		return refuse(stateWrongState, "", "portal %q cannot be run", name)
	default:
		p.done = st.plan != nil
		w.c.tx.portals.set(name, p)
		err := w.control(st)
		if err == nil {
			w.out.confirm()
		}
		return err
	}
}

func (w *worker) close(m message) error {
	of, name, err := reference(m)
	if err != nil {
		return err
	}
	if of == ofStatement {
		if err = w.answer(msgCloseComplete); err == nil {
			w.c.statements.set(string(name), nil)
		}
		return err
	}
	tx := w.transaction()
	shard := cmp.Or(tx.portals.get(name).shard, w.c.cursors[string(name)])
	tx.portals.set(name, portal{})
	if tx.backend == nil {
		return w.answer(msgCloseComplete)
	}
	if be := onShard(tx.others, shard); be != nil {
		if err := w.drain(); err != nil {
			return err
		}
		be.forward(m)
		return w.settle(be)
	}
	tx.backend.forward(m)
	return nil
}
