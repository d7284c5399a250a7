package commit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/panics"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// Config has the limits of a commit.
type Config struct {
	WriteTimeout, LockWait time.Duration
	// BarrierTimeout bounds the whole wait at the barrier, and BarrierTurn each attempt.
	BarrierTimeout, BarrierTurn time.Duration
	// MaxAge is how long an ownership check may age on the sidecar, and how long on the shard, before a COMMIT that no
	// second check precedes.
	MaxAge time.Duration
}

// Deps are the components that commits use. pgwire.Deps describes them. PoisonEarly may be nil.
type Deps struct {
	Runner      *task.Runner
	Rows        Rows
	PoisonEarly func(ctx context.Context, shard string, guess *origin.Report) (commit EarlyCommit, lift func())
	Counts      *sqlstats.Counts
	Panics      *panics.Reporter
	Log         *slog.Logger // gets each plan, at level Debug
}

// Rows is what a commit needs of the row service, to invalidate the cached rows that it changes.
type Rows interface {
	PrepareSQL(shard string, altered bool) string
	CommitSQL(ctx context.Context, shard string, tx origin.ClientTx, r *origin.Report) error
	CommitBranches(ctx context.Context, branches []origin.Branch, each origin.ExecEach) error
	CommittedSQL(ctx context.Context, shard string, r *origin.Report) error
}

// Committer commits the transactions of one event loop, and remembers how its guesses have fared.
type Committer struct {
	cfg     Config
	deps    Deps
	stopped stoppedShapes
}

// New returns a Committer.
func New(cfg Config, deps Deps) *Committer {
	return &Committer{cfg: cfg, deps: deps, stopped: stoppedShapes{}}
}

// Transaction is what is to be committed.
type Transaction struct {
	Facts
	Branches []*Branch // the first has run the client's last statement; with others beside it, it has answered that
	Task     *task.Task
	Checks   Checks
}

// Facts are what the caller knows of a transaction and of the cluster.
type Facts struct {
	Effects      bind.Effects    // of all statements
	Explicit     bool            // the client has sent BEGIN
	RunsTriggers bool            // a statement may have fired a trigger of the application
	OnlyCalls    bool            // it has one branch, and Writes only for calls that are not expected to write
	Chain        bool            // the first branch is to begin the next transaction
	BeginNext    string          // the statement that does so, if there are several branches
	Watched      bool            // the unique values of the last statement are unchecked; see Committer.TakesWatch
	Checked      time.Time       // when the first ownership check was sent that has not been repeated; zero: none
	Last         *plan.Statement // the last query
	LikelyTokens string          // the notice of the tokens that Last is likely to end; empty: unknown

	// Plain says that it is a plain transaction (package plain). The other three tell of the statements of such a one.
	Plain, Reads, WritesCached, FiresGuard bool

	Epoch  uint64 // of the topology
	Spread bool   // other shards than the home shard have rows
	Bare   bool   // the cluster has one shard, no placed or cached table, and no keyspace
}

// Checks are the caller's conditions that can be tested only in the midst of a commit. An error ends the commit.
type Checks interface {
	// OwnershipIsOld reports whether Session.Recheck would ask the shard.
	OwnershipIsOld() bool
	// AfterStop follows a check that has stopped the commit, and was rolled back. It does the work of Facts.Watched.
	AfterStop(shard string) error
	// DrawnIDs follows the answers to Session.AskDrawnIDs.
	DrawnIDs() error
	// BeforeCommit follows the report of a shard that is about to commit changes.
	BeforeCommit(shard string) error
}

// Result is what a commit has done, also if it has failed.
type Result struct {
	Plan Plan // the last one
	// Final says that the transaction may have ended with a COMMIT, so that its statements must not be repeated.
	Final bool
	// AtOnce says that a COMMIT has succeeded which was sent Plainly, BehindChecks or IfUnwritten.
	AtOnce bool
	// Surveyed says that the statements of Session.SendAfterCommit have followed a COMMIT that has succeeded.
	Surveyed bool
	// Plain says that the shard has confirmed the transaction to be plain.
	Plain bool
	// TwoPhases says that such a plan has passed its checks, so that all writers but the first may have been prepared.
	TwoPhases bool
	RefusedBy string // the shard on which a check has failed, if the error is that check's
	// Invalidated has the reports that the row service was given. They say when the client may be told of the commit.
	Invalidated []ShardReport
}

// ShardReport is what a transaction has changed of one shard's cached rows.
type ShardReport struct {
	Shard string
	origin.Report
}

// run is one call of Committer.Run.
type run struct {
	*Committer
	Transaction
	result Result

	learnt    stage
	heartbeat *heartbeat // nil until it is needed
	decider   *Branch    // that has been sent the early decision; nil: none
}

// Run ends a transaction in all its branches. Without an error it may be acknowledged after an Acknowledgement of the
// result's reports. After an error the caller rolls back the branches that are still open.
func (c *Committer) Run(tx Transaction) (Result, error) {
	r := &run{Committer: c, Transaction: tx}
	defer r.stopHeartbeat()
	for {
		p, err := c.observe(&r.Transaction, r.learnt).plan(observeEach(r.Branches))
		if err != nil {
			return r.result, r.explainNoRoom(err)
		}
		r.result.Plan = p
		if c.deps.Log.Enabled(context.Background(), slog.LevelDebug) {
			c.deps.Log.Debug("committing", "plan", p.String())
		}
		switch {
		case p.Kind == AskIdle:
			err = r.askIdle()
		case p.Kind == Fence:
			err = r.fence()
		case p.Kind == OneWriter && p.Way != AfterFence:
			err = r.commitOneWriter(p)
		default:
			err = r.commitTogether(p)
		}
		if err == nil && !p.asks() {
			r.count()
		}
		if err != nil || !p.asks() {
			return r.result, err
		}
	}
}

// count follows a commit that has succeeded.
func (r *run) count() {
	if r.Effects.Has(bind.Writes) {
		r.deps.Counts.WritingCommits++
	}
	if r.result.Plain {
		r.deps.Counts.PlainCommits++
	}
}

// TakesWatch reports whether the commit of a transaction with one branch can find out, in a round trip that it takes
// anyway, that the last statement has left all unique values alone.
func (c *Committer) TakesWatch(tx Transaction) bool {
	s := c.observe(&tx, unasked)
	return !s.shapeWaits && !s.Bare && !s.Effects.Has(bind.CopyIn|bind.Alters)
}

// Invalidate has the row service invalidate what branches have reported that are committed already. The error wraps
// shard.ErrOutcomeUnknown.
func (c *Committer) Invalidate(t *task.Task, branches []*Branch) (Result, error) {
	r := &run{Committer: c, Transaction: Transaction{Task: t}, result: Result{Final: true}}
	err := r.invalidateCommitted(branches...)
	return r.result, err
}

func (c *Committer) observe(tx *Transaction, learnt stage) situation {
	now := c.deps.Runner.Now()
	return situation{
		Facts: tx.Facts, learnt: learnt,
		mustWait:     tx.Task.Interrupted() != nil,
		shapeWaits:   now.Before(c.stopped[tx.Last]),
		checkIsAging: !tx.Checked.IsZero() && now.Sub(tx.Checked) > c.cfg.MaxAge,
	}
}

// on returns the branch on a shard that a plan names.
func (r *run) on(name string) *Branch {
	return r.Branches[slices.IndexFunc(r.Branches, func(b *Branch) bool { return b.Shard() == name })]
}

func (r *run) onEach(names []string) []*Branch {
	return each.Map(names, r.on)
}

// alters reports whether the transaction has run DDL. A shard may tell of that only during the commit.
func (r *run) alters() bool {
	return r.Effects.Has(bind.Alters) || slices.ContainsFunc(r.Branches, func(b *Branch) bool { return b.altered })
}

// catchUp sends the other branches the savepoints and settings that the first one has.
func (r *run) catchUp() {
	for _, b := range r.Branches[1:] {
		b.CatchUp()
	}
}

// refused returns the error of a check in b.
func (r *run) refused(b *Branch, err error) error {
	r.result.RefusedBy = b.Shard()
	return err
}

// settleChecks waits for the checks that the branches were sent, and returns the first error.
func (r *run) settleChecks() error {
	for i, err := range backend.SettleEach(r.Branches) {
		if err != nil {
			return r.refused(r.Branches[i], err)
		}
	}
	return nil
}

func outcomeUnknown(err error) error { return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err) }

// afterChanges restates an error that has followed the commit of a transaction's changes.
func afterChanges(err error) error {
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: its changes are committed, but: %v", shard.ErrOutcomeUnknown, err)
	}
	return err
}
