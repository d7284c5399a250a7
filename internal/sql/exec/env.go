package exec

import (
	"context"
	"time"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// Statement is one statement of a client.
type Statement struct {
	wire.Statement
	Scanned syntax.Scanned
	Plan    *plan.Statement // nil: the text is empty
}

// Is reports whether the statement is of a kind.
func (st *Statement) Is(kind plan.Kind) bool { return st.Plan != nil && st.Plan.Kind == kind }

// AppendLiterals appends the text of each literal after its length. With the shape, they are all that the statement
// says outside of its comments.
func (st *Statement) AppendLiterals(dst []byte) []byte {
	for i := range st.Scanned.Literals {
		dst = wire.AppendValue(dst, st.Scanned.LiteralText(int32(i)))
	}
	return dst
}

// Dialect is what the scanner and the planners must know of a client's settings.
type Dialect struct {
	bind.Session
	Backslashes bool // they escape in every string
}

// Request is a statement that an operator has a shard run.
type Request struct {
	Statement *wire.Statement // its types are the home shard's
	Arguments []byte          // what follows the names in Bind
	Fetch     int             // rows for each Execute; 0: all at once, and the session can do nothing else meanwhile
	// Bound, unless it is nil, sends what must run between Bind, which gives a query its snapshot, and Execute.
	Bound  func()
	Paused bool   // no Execute follows until the cursor is read
	Portal string // its name, if SQL must refer to it
}

// Barrier keeps commits on several shards out while a statement takes its snapshots. If that takes too long, a session
// fails with 40001. Only End waits.
type Barrier interface {
	// Bound follows the statement's Bind in a session, and Open whatever takes its snapshot there.
	Bound(Session)
	Open(Session)
	// End opens the barrier where an error has kept it closed.
	End()
}

// Session is a transaction's session on one shard. Its methods send, and do not wait for the answer.
type Session interface {
	Shard() string
	// Send sends a request. The server answers once Submit or Flush has followed.
	Send(Request) (*Cursor, error)
	// SendQuery sends statements by the simple protocol.
	SendQuery(sql string) *Cursor
	// Describe asks for the parameters and the columns of a statement.
	Describe(*wire.Statement) *Cursor
	// Post sends a statement of which only an error matters, without Sync.
	Post(st *wire.Statement, arguments []byte)
	// Open is Post for a statement whose few rows are wanted. They are binary.
	Open(st *wire.Statement, arguments []byte) *Cursor
	// Save is Post for a SAVEPOINT, which Source.Cancel then spares. made reports whether the server has set it.
	Save(*wire.Statement) (made func() bool)
	// PostLater is Post for a statement without parameters that can wait until the session is next used.
	PostLater(*wire.Statement)
	// Submit has the server answer, and ends an implicit transaction. Flush only does the former.
	Submit()
	Flush()
	// AskWrote is Submit behind the part of a write. It asks what the commit will have to know.
	AskWrote()
	// OwesClient reports whether an answer is missing that the client gets directly.
	OwesClient() bool
	// Check sends the ownership check of the next statement.
	Check(Placement)
	// Fence precedes a statement, and reports whether that can rely on the shard to own just what a topology gives it.
	Fence(*topology.Topology) bool
	// TakeFence takes the lock that Fence needs. It must precede Save, since a rollback would release a later lock.
	TakeFence(*topology.Topology)
	// Affect notes what the next statement may do.
	Affect(bind.Effects)
	// Claim notes that the transaction relies on the shard to own a key; ClaimUnknown, keys that nothing tells.
	Claim(bind.Key)
	ClaimUnknown()
	// Parameter returns a setting that the server reports.
	Parameter(name string) string
	// HasTemporary reports whether the session has a temporary relation.
	HasTemporary(name string) bool

	CopyTarget
}

// CopyTarget is what COPY FROM needs of a session.
type CopyTarget interface {
	Busy() bool    // the server owes an answer
	Copying() bool // it awaits data
	Full() bool    // it does not read
	SendCopyData(data []byte)
	EndCopy(complete bool)
	Failed() bool
	TakeError() error
}

// Sessions is the transaction in which a statement runs.
type Sessions interface {
	// Usable returns the error of a transaction that can run no statement.
	Usable() error
	// Resume waits for all that the transaction has sent before an Execute. MustResume reports false if requests may
	// go to other shards meanwhile, provided that no row goes to the client before home has answered.
	Resume() error
	MustResume(home Session) bool
	// Begin opens a transaction block unless there is one. Without one, Submit commits.
	Begin()
	// Layout returns the present topology and the schema for it.
	Layout() (*topology.Topology, *bind.Schema, error)
	// RenewSchema reads the catalogs again, and reports whether the schema is another one than old by then.
	RenewSchema(old *bind.Schema) bool
	// Topology returns the present topology.
	Topology() *topology.Topology
	// SnapshotTopology returns that of the snapshot which all statements of the transaction share, or nil.
	SnapshotTopology() *topology.Topology
	// Join returns the session on a shard, which the transaction takes if it has none.
	Join(shard string) (Session, error)
	// Enlist is Join for a statement that has effects on several shards.
	Enlist(effects bind.Effects, shards ...string) ([]Session, error)
	// EnlistTogether is Enlist for a statement that makes its snapshots agree, and so waits for no prepared branch.
	EnlistTogether(effects bind.Effects, shards ...string) ([]Session, error)
	// Yielding calls run, which locks tables in the sessions. It undoes and repeats that after a cycle of waits.
	Yielding(on []Session, run func() error) error
	// GotLocks says that the statement has locked rows. Sessions that it enlists from now on see all of each commit
	// that held those locks before.
	GotLocks()
	// TurnHome is Join for the home shard, for a statement that goes to all shards after a Guess. alone is as there.
	TurnHome(alone bool) (Session, error)
	// FoundOn says that a shard has had all rows of the client's statement.
	FoundOn(shard string)
	// Switch is Join for a statement whose answer the session gives the client itself.
	Switch(shard string) (Session, error)

	// Wait lets the sessions answer until ready holds. It returns early with the error of any of them.
	Wait(ready func() bool) error
	// WaitFor is Wait for one session. It returns an error of that one, unless ready holds before.
	WaitFor(s Session, ready func() bool) error
	// Settle waits for all that the given sessions owe, in one round trip, and returns the first error.
	Settle(...Session) error
	// SettleAll is Settle for all sessions of the transaction.
	SettleAll() error
	// Fetch runs a statement of the sidecar's own, and returns its rows. Parameters and results are binary.
	Fetch(s Session, st *wire.Statement, values ...[]byte) ([][][]byte, error)

	// ReadsConsistently reports whether a statement on several shards must make its snapshots agree.
	ReadsConsistently() bool
	// CloseBarrier waits until no commit on several shards is under way on those of the sessions, which are in a
	// transaction block.
	CloseBarrier([]Session) (Barrier, error)

	// HasBlock reports whether a transaction block is open, be it the client's or that of Begin.
	HasBlock() bool
	// InBlock reports whether the client has opened a transaction block, or sent several statements in one Query.
	InBlock() bool
	// Repeatable reports whether the whole batch would be repeated after a conflict.
	Repeatable() bool
	// Backoff waits before a statement is repeated after a conflict, which it returns once r has gone on for too long.
	// undo runs first.
	Backoff(r *sqlerr.Retry, conflict error, undo func() error) error
	// Analyze fills st with a statement that an operator has written. st is valid until the next call.
	Analyze(sql []byte, st *Statement) error
}

// Sequences gives new rows the values of the home shard's sequences.
type Sequences interface {
	// Next takes them from the sidecar's blocks if it can. NextInSession has the client's own session draw them.
	Next(ids.Request) ([]int64, error)
	NextInSession(ids.Request) ([]int64, error)
	// Check precedes a statement that may call nextval in a session.
	Check(Session) error
}

// Client is the receiver of a statement's answer, and the source of the data of its COPY.
type Client interface {
	Output() *wire.Output
	// AwaitRoom waits while the client does not read.
	AwaitRoom() error
	// Relay sends a statement as a Query, gives the client its answer, and passes on the data that it may ask for.
	Relay(s Session, st *Statement) error
	// PollCopy returns the client's next message of a COPY, or nil if there is none yet. AwaitInput waits for more.
	PollCopy() wire.Message
	AwaitInput()
}

// Task is the client's ways to wait.
type Task interface {
	Suspend()
	Interrupted() error
	WaitAtMost(d time.Duration, ready func() bool)
	// Offload runs fn off the event loop. There fn may use only the execution's own memory, and OnLoop.
	Offload(fn func(context.Context))
	OnLoop(fn func()) bool
}

// Shared is what the executions of all clients share. It belongs to the event loop.
type Shared struct {
	Now        func() time.Time
	MaxMessage int // bytes of a row of COPY

	shares      shares
	plans       plans
	functions   confirmedFunctions
	whereabouts whereabouts
	quietStamps quietStamps
	portals     uint64 // how many have been given a name
}

// Env is what an execution works with.
type Env struct {
	Sessions  Sessions
	Sequences Sequences
	Client    Client
	Task      Task
	Memory    *memory.Account // the client releases its Rows when no execution is left
	*Shared
}
