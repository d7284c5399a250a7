package pgwire

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// maxGathered bounds the rows that the engine holds for one statement, in bytes.
const maxGathered = 32 << 20

// execution is one run of a statement on several shards.
//
// The home shard binds the client's own statement and never runs it. So a server checks the statement, its parameters
// and the client's rights, and describes its result. At Execute the statement's method sends requests to the sessions
// that it enlists, and answers by emit and finish.
type execution struct {
	client    *client
	home      *backend
	statement *statement
	method    plan.Method
	keys      []bind.Key // that the statement is confined to; none: it is not
	path      []string   // the search path at Bind
	bound     *binding
	described *cursor

	// These are set when it begins to run.
	topology  *topology.Topology
	schema    *bind.Schema
	arguments arguments // the client's
	columns   []column  // of the client's result
	formats   []int16   // one for each of them
	cursors   []*cursor

	// A client can ask for the rows in portions.
	limit, sent int          // rows of the present Execute; a limit of 0 is none
	held        []byte       // rows that emit was given beyond the limit
	resume      func() error // set by a method that has stopped at the limit, and goes on when this is called
	begun       bool
	tag         string // once all rows are known
}

// worker returns the client's present worker. It may have another one for each Execute.
func (x *execution) worker() *worker { return x.client.worker }

// newExecution follows the Bind of st, which has the given name in the home shard's session.
func (w *worker) newExecution(home *backend, st *statement, name string, bound message, p placement) *execution {
	x := &execution{
		client: w.c, home: home, statement: st, method: p.method, path: w.c.dialect.session.SearchPath,
		bound: &binding{}, described: home.describe(name),
	}
	if bound != nil {
		x.bound.decode(bytes.Clone(bound))
	}
	for _, key := range p.keys {
		x.keys = append(x.keys, bind.Key{Text: bytes.Clone(key.Text), Vnode: key.Vnode})
	}
	return x
}

// spreadQuery runs a statement of a Query on several shards.
func (w *worker) spreadQuery(home *backend, st *statement, p placement) error {
	if st.plan.Parameters > 0 {
		return refuse(stateUndefinedParameter, "", "there is no parameter $%d", st.plan.Parameters)
	}
	own := &statement{sql: bytes.Clone(st.sql), scanned: st.scanned.Clone(), plan: st.plan}
	home.parseUnnamed(own, discard)
	out := appendBind(home.conn.Out(64), ownPortal, "", noArguments)
	home.conn.SetOut(appendReference(out, msgClose, ofPortal, ownPortal))
	home.expect(reply{to: msgBind, use: discard})
	home.expect(reply{to: msgClose, use: discard})
	x := w.newExecution(home, own, "", nil, p)
	if err := w.settle(home); err != nil {
		return err
	}
	if x.described.description != nil {
		w.out.write(x.described.description)
	}
	return x.run(0)
}

// run serves one Execute. It leaves the CommandComplete pending, and every session settled.
func (x *execution) run(limit int) error {
	w := x.worker()
	tx := w.c.tx
	if err := tx.usable(); err != nil {
		return err
	}
	if err := w.leaveCurrent(); err != nil {
		return err
	}
	x.limit, x.sent = limit, 0
	x.emitHeld()
	var err error
	switch resume := x.resume; {
	case !x.begun:
		err = x.begin()
	case resume != nil:
		x.resume = nil
		err = resume()
	}
	if err != nil {
		x.abandon()
		return err
	}
	if x.resume == nil {
		x.close()
	}
	if err := w.settleAll(tx.sessions()); err != nil {
		return err
	}
	if x.full() {
		w.out.writeEmpty(msgPortalSuspended)
		return nil
	}
	w.out.confirm()
	w.out.pending = appendTextMessage(w.out.pending, msgCommandComplete, x.portionTag())
	return nil
}

func (x *execution) begin() error {
	w := x.worker()
	x.begun = true
	if err := x.readTopology(); err != nil {
		return err
	}
	params := &x.bound.params
	x.arguments = arguments{x.described.types, eachFormat(params.Formats, len(params.Values)), params.Values}
	x.columns = x.described.columns
	x.formats = eachFormat(x.bound.resultFormats, len(x.columns))
	if _, err := w.include(x.home.shard); err != nil { // the client may have used other shards since Bind
		return err
	}
	switch x.method {
	case plan.Insert:
		return w.insert(x)
	case plan.Copy:
		return w.copy(x)
	case plan.Cursor:
		return w.declare(x)
	case plan.Lock:
		return w.lock(x)
	case plan.Reference:
		return w.writeReference(x)
	}
	return w.scatter(x)
}

// readTopology takes the present topology, and the schema for it.
func (x *execution) readTopology() error {
	w := x.worker()
	for {
		x.topology = w.e.deps.Topology.Current()
		if x.schema = w.e.schemas.Current(x.topology); x.schema != nil {
			return w.confirmChanges()
		}
		if err := cmp.Or(w.reloadSchema(), w.interrupted()); err != nil {
			return err
		}
	}
}

// full reports whether the present Execute has all the rows that it has asked for.
func (x *execution) full() bool { return x.limit > 0 && x.sent == x.limit }

// emit gives the client a DataRow. It waits while the client does not read.
func (x *execution) emit(row message) error {
	if x.full() {
		if x.held = append(x.held, row...); len(x.held) > maxGathered {
			return refuse(stateNotSupported, "Fetch all rows at once.",
				"a statement on several shards cannot hold more than %d MiB of rows for later", maxGathered>>20)
		}
		return nil
	}
	w := x.worker()
	w.out.write(row)
	x.sent++
	for w.c.conn.Full() {
		if err := w.interrupted(); err != nil {
			return err
		}
		w.c.limitIdleness()
		w.suspend()
	}
	return nil
}

func (x *execution) emitHeld() {
	for len(x.held) > 0 && !x.full() {
		size := messageSize(x.held)
		x.worker().out.write(x.held[:size])
		x.held = x.held[size:]
		x.sent++
	}
}

// finish ends the answer with the tag of a CommandComplete.
func (x *execution) finish(tag string) { x.tag = tag }

// portionTag returns the tag for the present Execute. If a statement returns rows, a server counts those of that one.
func (x *execution) portionTag() string {
	if x.described.description == nil || !strings.Contains(x.tag, " ") {
		return x.tag
	}
	return x.tag[:strings.LastIndexByte(x.tag, ' ')+1] + strconv.Itoa(x.sent)
}

// waitFor lets the loop run until ready holds. It returns early with the error of any session of the transaction.
func (x *execution) waitFor(ready func() bool) error {
	w := x.worker()
	sessions := w.c.tx.sessions()
	for {
		for _, be := range sessions {
			if be.failure.err != nil {
				return be.takeError()
			}
		}
		if err := w.interrupted(); err != nil || ready() {
			return err
		}
		w.suspend()
	}
}

// close drops the rows that were not read, and the portals of the requests. It waits for nothing.
func (x *execution) close() {
	sessions := x.client.tx.sessions()
	for _, c := range x.cursors {
		if c.ignored, c.rows, c.read = true, nil, 0; c.portal != "" && slices.Contains(sessions, c.be) {
			c.closePortal()
			c.be.sync()
		}
	}
	x.cursors, x.resume = nil, nil
}

// abandon stops all requests after an error. It leaves every session settled.
func (x *execution) abandon() {
	w := x.worker()
	running := func(c *cursor) bool { return !c.done && c.be.busy() && c.be.cancels == 0 }
	cursors := x.cursors
	for _, c := range cursors {
		c.ignored = true
		c.be.resume()
	}
	// A short request ends sooner than a request to cancel, which takes a connection of its own.
	const patience = 20 * time.Millisecond
	late := false
	timer := w.e.loop.AfterFunc(patience, func() {
		late = true
		x.client.wake()
	})
	for !late && slices.ContainsFunc(cursors, running) {
		w.suspend()
	}
	timer.Stop()
	for _, c := range cursors {
		if running(c) && c.be.failure.err == nil {
			c.be.cancel(func() {})
		}
	}
	x.close()
	_ = w.settleAll(w.c.tx.sessions()) // the caller has the first error
}

// lock runs LOCK on every shard that has rows, one after the other, so that two such statements do not deadlock.
func (w *worker) lock(x *execution) error {
	names := shardsWith(x.topology, nil)
	if !slices.Contains(names, x.home.shard) {
		names = slices.Insert(names, 0, x.home.shard)
	}
	if !w.c.tx.explicit && !w.batch.block {
		return needsBlock("LOCK TABLE")
	}
	sessions, err := x.enlist(names...)
	for _, be := range sessions {
		if err == nil {
			err = w.exec(be, string(x.statement.sql))
		}
	}
	x.finish("LOCK TABLE")
	return err
}
