package pgwire

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
	"ringside/shard"
	"ringside/shard/origin"
)

// cancelTimeout bounds the delivery of a CancelRequest to a shard.
const cancelTimeout = 5 * time.Second

// backend is one session on a shard. This file sends to it; replies.go receives.
type backend struct {
	engine          *engine
	shard, user     string
	session         *pgpool.ClientSession
	conn            *evloop.Conn
	connected, used time.Time

	client *client // nil while it is in the pool
	kept   bool    // the client has it between transactions too

	temporary []string // the names of its temporary relations, as of its last transaction

	// What the session has in it.
	settings *settings // nil: those of its start; unknownSettings: any
	owner    uint32    // the client that held it last
	dirty    bool      // a client may have left something in it
	foreign  bool      // which the present one must not see
	prepared preparedSet
	unnamed  *statement // nil: none, or not a client's

	// The present transaction.
	status   byte // of the last ReadyForQuery
	replayed int  // steps of the transaction's prelude that the session has run
	report   origin.Report
	claims   claims
	effects  bind.Effects // of the statements that it was sent
	limited  bool         // the engine has limited its waits for locks

	unconfirmed      bool // the server has warned that a wait for its standby was cancelled
	sequencesChecked bool // see worker.checkSequences

	// The protocol.
	replies  replyQueue
	unsynced bool       // extended messages were sent since the last Sync or Query
	skipping bool       // one of them has failed, so the server ignores everything until Sync
	copying  bool       // the server awaits CopyData
	quiet    bool       // changes of parameters are not the client's business
	relaying int        // bytes of a large message that are still to be passed on
	rows     [][][]byte // collected for the worker
	tag      string     // of the last Query that was not relayed
	failure  failure    // the first one that the worker has not taken
	awaited  bool       // the worker waits for all its answers, so no cursor may pause it
	paused   bool       // by a cursor that has enough rows
	cancels  int        // CancelRequests on their way
	lost     error      // why the session has ended; nil while it lasts
}

// failure is an error of a backend, with the version that the client's statements had when the failed message was sent.
type failure struct {
	err     error
	version int
}

// disposition says what becomes of the answer to a message.
type disposition uint8

const (
	relay   disposition = iota // the client gets it
	discard                    // only an error matters
	collect                    // the rows go to backend.rows; each answer to Describe counts as one
	verify                     // like discard, for an ownership check
	stream                     // a cursor takes it
)

// reply is an answer that the server owes.
type reply struct {
	to       byte // the type of the message that was sent
	use      disposition
	version  int       // of the client's statements at that time
	prepared *prepared // that the message creates, describes or closes
	cursor   *cursor   // for stream
}

// replyQueue lists the answers that are owed, oldest first.
type replyQueue struct {
	items []reply
	head  int
}

func (q *replyQueue) len() int      { return len(q.items) - q.head }
func (q *replyQueue) first() *reply { return &q.items[q.head] }

func (q *replyQueue) push(r reply) {
	if q.head > 0 && len(q.items) == cap(q.items) {
		q.items, q.head = slices.Delete(q.items, 0, q.head), 0
	}
	q.items = append(q.items, r)
}

func (q *replyQueue) pop() reply {
	r := q.items[q.head]
	if q.head++; q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
	}
	return r
}

func (be *backend) busy() bool { return be.replies.len() > 0 }

// expect notes that a message was sent, which the server will answer unless it is skipping.
func (be *backend) expect(r reply) {
	r.version = be.client.statements.version()
	switch {
	case be.lost != nil:
		be.fail(be.lost, r.version)
	case be.skipping && r.to != msgSync:
		be.unanswered(r)
	default:
		be.unsynced = r.to != msgSync && r.to != msgQuery && r.to != msgFunctionCall
		be.replies.push(r)
	}
}

// unanswered takes back what was assumed of a message that has failed or was skipped.
func (be *backend) unanswered(r reply) {
	switch {
	case r.to == msgParse && r.prepared == nil:
		be.unnamed = nil
	case r.to == msgParse:
		be.prepared.remove(r.prepared)
	case r.to == msgClose && r.prepared != nil:
		be.prepared.unwanted = append(be.prepared.unwanted, r.prepared)
	}
}

func (be *backend) fail(err error, version int) {
	if be.failure.err == nil {
		be.failure = failure{err: err, version: version}
	}
}

// takeError returns the first error since the last call. The server has skipped what followed the failed message, so
// the client's statements go back to what they were then.
func (be *backend) takeError() error {
	f := be.failure
	if f.err != nil {
		be.failure = failure{}
		be.client.statements.revert(f.version)
	}
	return f.err
}

// forward sends a client's message as it is.
func (be *backend) forward(m message) {
	be.conn.Write(m)
	be.expect(reply{to: m.kind(), use: relay})
}

func sendQuery[T text](be *backend, sql T, use disposition) {
	be.conn.SetOut(appendTextMessage(be.conn.Out(headerSize+len(sql)+1), msgQuery, sql))
	be.expect(reply{to: msgQuery, use: use})
	be.unnamed = nil // a Query drops it
}

func (be *backend) sendEmpty(kind byte) {
	be.conn.SetOut(appendHeader(be.conn.Out(headerSize), kind, 0))
}

func (be *backend) sync() {
	be.sendEmpty(msgSync)
	be.expect(reply{to: msgSync, use: discard})
}

// ownPortal is where the engine runs its own statements, so that the client's unnamed portal survives them.
const ownPortal = "ringside"

// run sends one of the engine's own statements, without Sync: if it fails, the server skips what follows.
func (be *backend) run(st *statement, arguments []byte, use disposition) {
	be.runAs(be.prepareOwn(st), arguments, use)
}

func (be *backend) runAs(name string, arguments []byte, use disposition) {
	out := appendBind(be.conn.Out(128+len(arguments)), ownPortal, name, arguments)
	out = appendExecute(out, ownPortal)
	be.conn.SetOut(appendReference(out, msgClose, ofPortal, ownPortal))
	be.expect(reply{to: msgBind, use: discard})
	be.expect(reply{to: msgExecute, use: use})
	be.expect(reply{to: msgClose, use: discard})
}

// cancel asks the shard to cancel the session's statement, and calls landed when it has. Until then the session must
// not be given another one:
//
//  1. Client A cancels its statement, which ends by itself.
//  2. The session runs a statement of client B, or A's COMMIT.
//  3. The request arrives, and cancels that.
func (be *backend) cancel(landed func()) {
	e := be.engine
	be.cancels++
	e.goroutines.Go(func() {
		ctx, stop := context.WithTimeout(e.ctx, cancelTimeout)
		defer stop()
		err := be.session.Cancel(ctx)
		e.loop.Submit(func() {
			if be.cancels--; err != nil {
				be.end(errors.New("a request to cancel got no answer, and might still arrive"))
			}
			landed()
			be.wakeClient()
		})
	})
}

// Close ends the session. A statement under way is cancelled, since the server would not notice by itself.
func (be *backend) Close() {
	if be.lost == nil && be.busy() && !be.engine.stopped {
		be.cancel(func() {})
	}
	be.end(errors.New("the sidecar has closed the session"))
}

// Abort ends the session at once. The loop wakes its client at the end of the turn.
func (be *backend) Abort(why error) {
	be.end(why)
	be.conn.Close(why)
}

// end gives the session up. The connection stays until the server closes it, because the process counts against the
// budget until then.
func (be *backend) end(why error) {
	if be.lost != nil {
		return
	}
	be.lost = &shard.DownError{Shard: be.shard, Err: why}
	if !be.copying {
		be.sendEmpty(msgTerminate)
	}
	be.conn.CloseAfterFlush(linger)
	if be.busy() {
		be.fail(be.lost, be.replies.first().version)
	}
	be.replies, be.status = replyQueue{}, statusIdle
	be.unsynced, be.skipping, be.copying = false, false, false
	switch c := be.client; {
	case c == nil:
	case be.kept || be.relaying > 0:
		// The client would go on as if it had its locks and temporary tables.
		c.disconnect(refuse(stateConnectionFailure, "Connect again.", "the session has ended: %v", be.lost))
	default:
		be.fail(be.lost, c.statements.version())
	}
}

func (be *backend) wakeClient() {
	if be.client != nil {
		be.client.wake()
	}
}
