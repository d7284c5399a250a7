package txn

import (
	"errors"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/commit"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/topology"
)

// This file describes a transaction to package commit, and takes the result.

// maxCommitAge is commit.Config.MaxAge. It may pass twice: on the sidecar, and on the shard.
const maxCommitAge = recheckAfter / 2

// EarlyCommit is what Deps.PoisonEarly returns.
type EarlyCommit = commit.EarlyCommit

func newCommitter(cfg Config, deps Deps) *commit.Committer {
	barrier := cfg.barrierLimits()
	return commit.New(commit.Config{
		WriteTimeout: cfg.WriteTimeout, LockWait: cfg.LockWait, MaxAge: maxCommitAge,
		BarrierTimeout: barrier.patience, BarrierTurn: barrier.turn,
	}, commit.Deps{
		Runner: deps.Runner, Rows: deps.Rows, PoisonEarly: deps.PoisonEarly,
		Counts: deps.Counts, Panics: deps.Panics, Log: deps.Log,
	})
}

// commit ends the transaction in its sessions, and with chain begins the next in the current one. A nil result may be
// acknowledged: no reader of any sidecar can be given a row that the transaction has replaced (promise P3).
func (tx *Transaction) commit(chain bool) error {
	if err := tx.shardNewTables(); err != nil {
		return err
	}
	if err := tx.checkUniqueAtCommit(); err != nil {
		return err
	}
	tx.committing = true
	if tx.effects.Has(bind.Alters) {
		if err := tx.reviewDDL(); err != nil {
			return err
		}
	}
	beginNext, err := tx.settleBeforeOthers(chain)
	if err != nil {
		return err
	}
	described := tx.describe()
	described.Chain = chain
	described.BeginNext = beginNext
	return tx.takeResult(tx.m.committer.Run(described))
}

// settleBeforeOthers waits for the current session if there are others, which must not hold their views while its
// statement runs. With chain it returns commit.Facts.BeginNext.
func (tx *Transaction) settleBeforeOthers(chain bool) (beginNext string, err error) {
	if len(tx.others) == 0 {
		return "", nil
	}
	if err := tx.noteFinalSettings(); err != nil {
		return "", err
	}
	if tx.prelude.overflowed {
		return "", errPreludeOverflow
	}
	if err := tx.recheck(tx.current); err != nil || !chain {
		return "", tx.explainRefusal(tx.current, err)
	}
	rows, err := tx.current.Fetch(beginAgainStatement)
	if err != nil {
		return "", err
	}
	return string(rows[0][0]), nil
}

func (tx *Transaction) describe() commit.Transaction {
	t := tx.m.topology()
	branches := []*commit.Branch{tx.current.describe(t)}
	for _, s := range tx.others {
		branches = append(branches, s.describe(t))
	}
	return commit.Transaction{Branches: branches, Task: &tx.c.task, Checks: commitChecks{tx}, Facts: commit.Facts{
		Effects: tx.effects, Explicit: tx.explicit, RunsTriggers: tx.runsTriggers, Checked: tx.c.batch.checked,
		Plain: tx.plain.IsPlain(), Reads: tx.plain.Reads(),
		WritesCached: tx.plain.WritesCached(), FiresGuard: tx.plain.FiresGuard(),
		Watched: tx.c.batch.watch.isLeftToCommit(), OnlyCalls: tx.onlyCalls(),
		Last: tx.last, LikelyTokens: tx.likelyTokens, Epoch: t.Epoch, Spread: !t.HomeOwnsAll(),
		Bare: len(tx.m.deps.Keyspaces.Keyspaces()) == 0 && !needsSchema(t) && !t.CachesResults(),
	}}
}

func (s *Session) describe(t *topology.Topology) *commit.Branch {
	return &commit.Branch{Backend: s.Backend, State: &s.State, Session: commitSession{s}, BranchFacts: commit.BranchFacts{
		Effects: s.effects, Home: s.Shard() == t.Home(), Ran: s.ran, Undone: s.undone,
		Claims: s.claims.Any(), Keys: len(s.claims.Keys), AtRest: s.holdsFence(), Vouched: s.plain.Vouched(),
	}}
}

// takeResult returns the error as the client is to get it.
func (tx *Transaction) takeResult(result commit.Result, err error) error {
	if result.Final {
		tx.c.batch.Unmark()
	}
	if result.Surveyed {
		tx.survey.due = true
	}
	tx.committedPlainly = result.Plain && err == nil
	for i := range result.Invalidated {
		on := &result.Invalidated[i]
		tx.ddl.NoteFlushed(on.Shard, &on.Report, tx.m.deps.Keyspaces)
		tx.ack.Include(&on.Report)
	}
	if result.TwoPhases {
		tx.c.front.CommitsInTwoPhases()
		aborted := err != nil && !errors.Is(err, shard.ErrOutcomeUnknown)
		if aborted && tx.effects.Has(maySet) {
			tx.undoSettings(result.Plan.Writers[1:])
		}
	}
	if result.RefusedBy != "" {
		return tx.explainRefusal(onShard(tx.sessions(), result.RefusedBy), err)
	}
	return err
}

// undoSettings follows an aborted two-phase commit. A session keeps what SET has done once it has prepared, whatever
// becomes of the transaction.
func (tx *Transaction) undoSettings(prepared []string) {
	defer tx.c.task.Restore(tx.c.task.Shield())
	for _, s := range tx.sessions() {
		if s.isIdle() && slices.Contains(prepared, s.Shard()) {
			s.settings = unknownSettings
			if s.configure(tx.c.settings) != nil {
				s.Close()
			}
		}
	}
}

// invalidateUnwrapped handles keys that a statement has reported although it looked like a read, as one of a view that
// calls a function. The change is committed, and has not been acknowledged.
func (tx *Transaction) invalidateUnwrapped() error {
	if !tx.wroteUnwrapped() {
		return nil
	}
	return tx.takeResult(tx.m.committer.Invalidate(&tx.c.task, tx.describe().Branches))
}

func (tx *Transaction) wroteUnwrapped() bool {
	return !tx.open() && (tx.current.HasReported() || slices.ContainsFunc(tx.others, (*Session).HasReported))
}

var keptSinceStatement = wire.Own(origin.KeptSinceSQL)

// explainRefusal tells the two reasons apart for which the guard refuses a row of another shard. If no rows have left
// the shard since the transaction began, repeating it would not help.
func (tx *Transaction) explainRefusal(s *Session, err error) error {
	refusal, ok := errors.AsType[*sqlerr.ConflictError](err)
	if !ok || refusal.ByCheck || refusal.Cause.Code != sqlerr.NotOwner ||
		refusal.Cause.ConstraintName == origin.OldSnapshot || tx.m.topology().ChangingTable() != nil {
		return err
	}
	tx.rollback()
	if s.checkSince(keptSinceStatement, tx.began) != nil {
		return err
	}
	return sqlerr.Refuse(sqlerr.NotSupported,
		"Its statements, triggers and functions must keep to rows of the same shard key.",
		"the transaction has changed a row on %s that belongs on another shard: %s", s.Shard(), refusal.Cause.Message)
}

// AskWrote follows the parts of a statement that writes, so that its commit has the answer without a round trip.
func (s *Session) AskWrote() {
	s.client.batch.watch.sendTake(s)
	s.AskWroteIn(s.Backend)
}

// likelyWriter reports whether the session was sent a write, and has not said that this has found no row.
func (s *Session) likelyWriter() bool { return s.effects.Has(bind.Writes) && s.MayHaveWritten() }

// commitChecks implements commit.Checks.
type commitChecks struct{ tx *Transaction }

func (c commitChecks) OwnershipIsOld() bool { return c.tx.checkIsOld() }
func (c commitChecks) DrawnIDs() error      { return c.tx.ids.check(c.tx) }

func (c commitChecks) AfterStop(shard string) error {
	if c.tx.routed.Outdated() { // a fence spares a session that has been sent its COMMIT
		return ddl.FencedOn(shard)
	}
	return c.tx.c.batch.watch.checkLeftRows()
}

func (c commitChecks) BeforeCommit(shard string) error {
	env := c.tx.ddlEnv()
	c.tx.ddl.PoisonCatalog(env, shard)
	return c.tx.ddl.WatchMigration(env, shard)
}

// commitSession implements commit.Session.
type commitSession struct{ s *Session }

func (c commitSession) CatchUp()         { c.s.client.tx.prelude.replay(c.s) }
func (c commitSession) SendRecheck()     { c.s.sendRecheck() }
func (c commitSession) Recheck() error   { return c.s.client.tx.recheck(c.s) }
func (c commitSession) AskWrote()        { c.s.AskWrote() }
func (c commitSession) SendAfterCommit() { c.s.client.tx.sendSurvey(c.s) }

func (c commitSession) AskDrawnIDs(stops bool) {
	if drawn := &c.s.client.tx.ids; stops {
		drawn.joinChecks(c.s)
	} else {
		drawn.ask(c.s)
	}
}
