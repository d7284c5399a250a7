package sequences

import (
	"context"
	"time"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/sidecar/pgwire/internal/task"
)

// IDs is what clients need of *ids.Source.
type IDs interface {
	Begin(ids.Request) []int64
	Complete(ctx context.Context, r ids.Request, values []int64) ([]int64, error)
	CompleteBy(r ids.Request, values []int64, draw func(n int) ([]int64, error)) ([]int64, error)
	MarkDrawn(ctx context.Context, sequence uint32, id int64) error
	Check(context.Context) error
}

// Shared is what the clients and sessions of one event loop share.
type Shared struct {
	runner    *task.Runner
	source    IDs
	queryWait time.Duration
	// unreadable has the users whose sessions are not asked for their last values, with the time until which.
	unreadable map[string]time.Time
}

// New returns the Shared of an event loop.
func New(runner *task.Runner, source IDs, queryWait time.Duration) *Shared {
	return &Shared{runner: runner, source: source, queryWait: queryWait, unreadable: map[string]time.Time{}}
}

// Client is one client's use of sequences. Its task calls the methods. It must not be copied once it is in use.
type Client struct {
	shared *Shared
	task   *task.Task

	values    lastValues
	pending   []*sessionValues // that values lacks so far
	statement *bind.Draws      // of the statement for which ids are drawn
	batchAt   uint64           // the clock of values when the batch began

	transaction
}

// transaction is what the client's present transaction has done.
type transaction struct {
	setsSequence bool
	// drawsLate says that it may yet draw unannounced, by a cursor WITH HOLD, a deferred trigger or a portal on several
	// shards. Those values would be later than all that the client has now.
	drawsLate      bool
	running        *exec.Statement // of the last Follow or Resume
	drawingPortals []*Session      // that have been given a portal or a cursor which may draw
}

// Client returns that of a new connection.
func (sh *Shared) Client(t *task.Task) Client { return Client{shared: sh, task: t} }

// BeginBatch precedes each batch of the client.
func (q *Client) BeginBatch() { q.batchAt = q.values.clock }

// FailBatch follows an error that the client is told of.
func (q *Client) FailBatch() { q.values.doubt(q.batchAt) }

// SetsSequence reports whether the present transaction has called setval.
func (q *Client) SetsSequence() bool { return q.setsSequence }

// EndTransaction follows each commit and rollback.
func (q *Client) EndTransaction() { q.transaction = transaction{} }

// Discard forgets the client's values, as DISCARD ALL does.
func (q *Client) Discard() { q.discard(nil) }
