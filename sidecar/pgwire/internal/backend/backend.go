package backend

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
	"ringside/internal/pgpool"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/task"
)

const (
	// cancelTimeout bounds the delivery of a CancelRequest to a shard.
	cancelTimeout = 5 * time.Second
	// linger is how long a server has to take its last messages and close.
	linger = 5 * time.Second
)

// Listener is told what concerns the session as a whole. It stays the same for the life of a Backend.
type Listener interface {
	// Receive takes a notice, a notification or a ParameterStatus, while a client has the session.
	Receive(m wire.Message)
	// Restate returns the error that stands for a server's. byCheck says that it answers a message sent with Verify.
	Restate(pg *pgconn.PgError, byCheck bool) error
	// Lost says that the session has ended while a client had it, and reports whether the client can go on without it.
	// It cannot if it was given a part of a message.
	Lost(midMessage bool) (survives bool)
	// Closed says that the connection is gone.
	Closed()
}

// Client is the client that has a session at present.
type Client interface {
	Task() *task.Task
	// Output returns nil while the client has nothing to do.
	Output() *wire.Output
	// Backlogged reports whether the client does not read what it is sent.
	Backlogged() bool
	// Translates reports whether the OIDs of a shard are not the client's.
	Translates(shard string) bool
	// StatementVersion identifies the state of the client's prepared statements, to which RevertStatements goes back.
	StatementVersion() int
	RevertStatements(version int)
}

// Backend is one session on a shard. It belongs to the event loop.
type Backend struct {
	Server *pgpool.ClientSession

	shard    string
	runner   *task.Runner
	types    *Types
	conn     *evloop.Conn
	listener Listener
	client   Client // nil while it is in the pool

	uncommitted *UncommittedTypes // of its present transaction; may be nil

	memory rowMemory

	prepared preparedSet
	unnamed  *wire.Statement // nil: none, or not a client's
	portals  uint64          // numbers those of cursors
	closed   uint64          // up to this number they have ended with their transactions

	status   byte // of the last ReadyForQuery
	replies  replyQueue
	unsynced bool       // extended messages were sent since the last Sync or Query
	skipping bool       // one of them has failed, so the server ignores everything until Sync
	copying  bool       // the server awaits CopyData
	relaying int        // bytes of a large message that are still to be passed on
	dropping int        // likewise, of a row that nobody wants
	rows     [][][]byte // collected for the task
	tag      string     // of the last Query that was not relayed
	failure  failure    // the first one that the task has not taken
	fault    Fault      // where that was; it stays after TakeError
	flushed  Position   // follows the last message before a Flush
	relayed  Position   // follows the last message whose answer the client gets
	awaited  bool       // the task waits for all its answers, so no cursor may pause it
	paused   bool       // by a cursor that has enough rows
	cancels  int        // CancelRequests on their way
	spared   Position   // follows the last message before SpareSent
	stopping bool       // a cursor's Cancel waits for the answers up to there
	pings    int        // Syncs of KeepAlive that lack their answers
	pingedAt Position   // follows the last message before those
	lost     error      // why the session has ended; nil while it lasts

	implicitBlock implicitBlock
}

// failure is an error of a backend, with the version that the client's statements had when the failed message was sent.
type failure struct {
	err     error
	version int
	imposed bool // by Fail, so the server goes on with the statement
}

// Fault says how far the server had got when a session failed. It has run no later message before the next Sync, if it
// has told of the failure itself.
type Fault struct {
	At   Position
	Told bool // by an ErrorResponse
}

// New takes over a session that has logged in.
func New(r *task.Runner, types *Types, shard string, server *pgpool.ClientSession, l Listener) *Backend {
	be := &Backend{Server: server, shard: shard, runner: r, types: types, listener: l, status: wire.StatusIdle}
	be.implicitBlock = newImplicitBlock(server.Parameters["server_version"])
	be.conn = r.Attach(server.Conn, (*receiver)(be))
	return be
}

// ListenerOf returns the Listener of the Backend that is behind a handler of the loop, or nil if none is.
func ListenerOf(h evloop.Handler) Listener {
	if r, ok := h.(*receiver); ok {
		return r.listener
	}
	return nil
}

// Lend gives the session to a client.
func (be *Backend) Lend(c Client) { be.client = c }

// TakeBack ends a loan, and reports whether another client can have the session.
func (be *Backend) TakeBack() (reusable bool) {
	be.memory.releaseAll()
	be.memory.account, be.paused = nil, false
	be.client, be.failure, be.fault, be.relaying, be.rows = nil, failure{}, Fault{}, 0, nil
	return be.lost == nil && be.Quiet() && !be.skipping && be.cancels == 0 && be.status == wire.StatusIdle
}

// Shard returns the name of the session's shard.
func (be *Backend) Shard() string { return be.shard }

// Status is that of the last ReadyForQuery, or idle once the session is lost.
func (be *Backend) Status() byte { return be.status }

// Lost returns why the session has ended, or nil.
func (be *Backend) Lost() error { return be.lost }

// Next returns the position that the next message will have.
func (be *Backend) Next() Position { return be.replies.added }

// Answering returns the position of the oldest message that lacks its answer, or Next if none does.
func (be *Backend) Answering() Position { return be.replies.added - Position(be.replies.len()) }

// OwesClient reports whether an answer is missing that the client gets.
func (be *Backend) OwesClient() bool { return be.Answering() < be.relayed }

// Fault describes the failure that TakeError has, or has last had.
func (be *Backend) Fault() Fault { return be.fault }

// Owed counts the answers that the server owes.
func (be *Backend) Owed() int { return be.replies.len() }

// Busy reports whether the server owes an answer.
func (be *Backend) Busy() bool { return be.replies.len() > 0 }

// Quiet reports whether the server owes no answer, and awaits no Sync.
func (be *Backend) Quiet() bool { return !be.Busy() && !be.unsynced }

// Relays reports whether the client gets the answer that is arriving.
func (be *Backend) Relays() bool { return be.Busy() && be.replies.first().use == Relay }

// MidMessage reports whether the client has been given a part of a message.
func (be *Backend) MidMessage() bool { return be.relaying > 0 }

// Copying reports whether the server awaits CopyData.
func (be *Backend) Copying() bool { return be.copying }

// Full reports whether the server does not read what it is sent.
func (be *Backend) Full() bool { return be.lost == nil && be.conn.Full() }

// PauseRead stops the server's messages until ResumeRead.
func (be *Backend) PauseRead() { be.conn.PauseRead() }

// ResumeRead lets the server's messages arrive again, unless the sidecar has no room for them.
func (be *Backend) ResumeRead() {
	if !be.paused && !be.memory.waits {
		be.conn.ResumeRead()
	}
}

// Failed reports whether TakeError has an error.
func (be *Backend) Failed() bool { return be.failure.err != nil }

// Fail has TakeError return err, unless there is an earlier one.
func (be *Backend) Fail(err error) {
	if !be.Failed() {
		be.failAt(err, be.client.StatementVersion())
		be.failure.imposed = true
	}
}

func (be *Backend) failAt(err error, version int) {
	if be.failure.err == nil {
		be.failure, be.fault = failure{err: err, version: version}, Fault{At: be.Answering()}
	}
}

// TakeError returns the first error since the last call. The server has skipped what followed the failed message, so
// the client's statements go back to what they were then.
func (be *Backend) TakeError() error {
	f := be.failure
	if f.err != nil {
		be.failure = failure{}
		be.client.RevertStatements(f.version)
	}
	return f.err
}

// Cancel asks the shard to cancel the session's statement, and calls landed when it has. Until then the session must
// not be given another one:
//
//  1. Client A cancels its statement, which ends by itself.
//  2. The session runs a statement of client B, or A's COMMIT.
//  3. The request arrives, and cancels that.
func (be *Backend) Cancel(landed func()) {
	be.cancels++
	be.runner.Go(func(ctx context.Context) {
		ctx, stop := context.WithTimeout(ctx, cancelTimeout)
		defer stop()
		err := be.Server.Cancel(ctx)
		be.runner.Submit(func() {
			if be.cancels--; err != nil {
				be.End(errors.New("a request to cancel got no answer, and might still arrive"))
			}
			landed()
			be.wakeClient()
		})
	})
}

// Close ends the session. A statement under way is cancelled, since the server would not notice by itself.
func (be *Backend) Close() {
	if be.lost == nil && be.Busy() && !be.runner.Abandoned() {
		be.Cancel(func() {})
	}
	be.End(errors.New("the sidecar has closed the session"))
}

// Abort ends the session at once. The loop wakes its client at the end of the turn.
func (be *Backend) Abort(why error) {
	be.End(why)
	be.conn.Close(why)
}

// End gives the session up. The connection stays until the server closes it, because the process counts against the
// budget until then.
func (be *Backend) End(why error) {
	if be.lost != nil {
		return
	}
	be.lost = &shard.DownError{Shard: be.shard, Err: why}
	if !be.copying {
		be.sendEmpty(wire.Terminate)
	}
	be.conn.CloseAfterFlush(linger)
	if be.Busy() {
		be.failAt(be.lost, be.replies.first().version)
	}
	be.replies, be.status = replyQueue{added: be.replies.added}, wire.StatusIdle
	be.unsynced, be.skipping, be.copying = false, false, false
	if be.client != nil && be.listener.Lost(be.relaying > 0) {
		be.Fail(be.lost)
	}
}

func (be *Backend) wakeClient() {
	if be.client != nil {
		be.client.Task().Wake()
	}
}
