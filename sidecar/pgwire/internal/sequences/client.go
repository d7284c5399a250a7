package sequences

import (
	"context"
	"time"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/sidecar/pgwire/internal/task"
)

// IDs allocates ids from the home shard's sequences. *ids.Source implements it.
type IDs interface {
	// Begin returns as many of the requested ids as the sidecar has in stock from earlier allocations of the sequence.
	// It does not wait.
	Begin(ids.Request) []int64
	// Complete appends to values the ids that they still lack for r, and allocates those in one of the sidecar's own
	// sessions. values is the result of Begin. After an error it returns the ids so far.
	Complete(ctx context.Context, r ids.Request, values []int64) ([]int64, error)
	// CompleteBy appends the missing ids to values by calling draw, which returns the sequence's next n values. It
	// keeps no values in stock for later requests.
	CompleteBy(r ids.Request, values []int64, draw func(n int) ([]int64, error)) ([]int64, error)
	// MarkDrawn keeps the sequence's values up to id, which the caller has allocated by itself, from being given out
	// again after a failover.
	MarkDrawn(ctx context.Context, sequence uint32, id int64) error
	// Check returns an error if the home shard's sequences could repeat ids, as after a failover until they have been
	// advanced. After nil the caller may call nextval in a session that it had opened there before the check.
	Check(context.Context) error
}

// Shared holds what the clients and sessions of one event loop share.
type Shared struct {
	// runner runs the tasks and timers of the event loop.
	runner *task.Runner
	// source allocates ids from the home shard's sequences.
	source IDs
	// queryWait limits a client's wait for ids from the sidecar's own sessions, for IDs.Check, and for its values of
	// currval and lastval in a session that it has used before. It does not limit waits for the client's own session.
	queryWait time.Duration
	// unreadable maps a user to the time until which its sessions are not asked for their values of currval and
	// lastval, because one of them could not call ringside.last_values.
	unreadable map[string]time.Time
}

// New returns the Shared of an event loop.
func New(runner *task.Runner, source IDs, queryWait time.Duration) *Shared {
	return &Shared{runner: runner, source: source, queryWait: queryWait, unreadable: map[string]time.Time{}}
}

// Client is the state of one client's use of sequences. The client's task calls its methods, except ExplainUndefined,
// which the event loop calls as an error arrives. It must not be copied once it is in use.
type Client struct {
	// shared holds the source of ids, the timeout and the task runner that all clients of the event loop use.
	shared *Shared
	// task is the client's task, which waits while ids or the values for currval and lastval are fetched.
	task *task.Task

	// values holds the client's values for currval and lastval that the sidecar has allocated, or has read from
	// sessions.
	values lastValues
	// pending lists the client's values for currval and lastval that are still in sessions, or are being read from
	// them, and that the field values therefore lacks.
	pending []*sessionValues
	// statementDraws lists the sequences from which the current statement may allocate. It may be nil.
	statementDraws *bind.Draws
	// batchAt is the client's logical clock, which orders its allocations from sequences, at the start of the current
	// batch.
	batchAt uint64

	// transaction records what the client's current transaction has done with sequences.
	transaction
}

// transaction records what the client's current transaction has done with sequences.
type transaction struct {
	// setsSequence is true if the text of one of the transaction's statements has a call of setval.
	setsSequence bool
	// mayAllocateLate is true if the transaction may still call nextval at a moment that the sidecar is not told of: in
	// a cursor WITH HOLD, a deferred trigger, or a portal on several shards. Those values would be later than all that
	// the client has so far.
	mayAllocateLate bool
	// running is the client's statement that was most recently sent or continued, or nil for a cursor. Resume tells by
	// it whether another statement has run between two executions of a portal.
	running *exec.Statement
	// portalSessions lists the sessions in which the transaction has opened a portal or a cursor that may call nextval
	// when it continues.
	portalSessions []*Session
}

// Client returns the Client for a new connection, whose task is t.
func (sh *Shared) Client(t *task.Task) Client { return Client{shared: sh, task: t} }

// BeginBatch records the client's logical clock, which orders its allocations from sequences, so that FailBatch can
// tell which ids the batch has allocated. Call it before each batch.
func (q *Client) BeginBatch() { q.batchAt = q.values.clock }

// FailBatch marks the ids that the sidecar has allocated during the batch as unknown to currval and lastval, since a
// single server might have failed before allocating them. Call it when the client is sent an error.
func (q *Client) FailBatch() { q.values.markUnknownSince(q.batchAt) }

// SetsSequence reports whether the text of one of the current transaction's statements has a call of setval. A call
// inside a function or trigger does not count.
func (q *Client) SetsSequence() bool { return q.setsSequence }

// EndTransaction forgets what the transaction has done, and keeps the client's values for currval and lastval. Call it
// after each commit and rollback.
func (q *Client) EndTransaction() { q.transaction = transaction{} }

// Discard forgets all of the client's values for currval and lastval, as DISCARD ALL does.
func (q *Client) Discard() { q.discard(nil) }
