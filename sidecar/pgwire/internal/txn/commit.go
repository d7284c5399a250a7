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

// This file describes a transaction to package commit, and applies the result of the commit.

// maxCommitAge is how old an ownership check may be at a COMMIT that no second check precedes. It is half of
// recheckAfter, since this time may pass twice: once on the sidecar, and once on the shard.
const maxCommitAge = recheckAfter / 2

// EarlyCommit commits a transaction for whose cached rows Deps.PoisonEarly has already placed write intents, the
// markers that keep those rows from being cached.
type EarlyCommit = commit.EarlyCommit

// newCommitter returns the committer for the transactions of one event loop.
func newCommitter(cfg Config, deps Deps) *commit.Committer {
	barrier := cfg.barrierLimits()
	return commit.New(commit.Config{
		WriteTimeout: cfg.WriteTimeout, LockWait: cfg.LockWait, MaxAge: maxCommitAge,
		BarrierTimeout: barrier.timeout, BarrierTurn: barrier.turn,
	}, commit.Deps{
		Runner: deps.Runner, Rows: deps.Rows, PoisonEarly: deps.PoisonEarly,
		Counts: deps.Counts, Panics: deps.Panics, Log: deps.Log,
	})
}

// commit commits the transaction in all its sessions, and invalidates the cached rows that it has changed. With chain
// (AND CHAIN) it begins the next transaction in the current session. After a nil result the caller must call end before
// it tells the client of the commit, since end waits until no sidecar can serve a replaced row.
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

// settleBeforeOthers waits for the current session's last statement before a commit on several shards, and does nothing
// on one shard. The commit locks each shard's own record of the topology, which must not happen while that statement
// runs. It also reads the final settings if those of several sessions must be merged. If chain is true (AND CHAIN) and
// there are several shards, beginNext is a BEGIN for a transaction with the same modes. Otherwise it is empty.
func (tx *Transaction) settleBeforeOthers(chain bool) (beginNext string, err error) {
	if len(tx.others) == 0 {
		return "", nil
	}
	if err := tx.noteFinalSettings(); err != nil {
		return "", err
	}
	if tx.replayed.overflowed {
		return "", errReplayOverflow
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

// describe returns the transaction as package commit needs it. It has a branch for each session, the current one first.
func (tx *Transaction) describe() commit.Transaction {
	t := tx.m.topology()
	branches := []*commit.Branch{tx.current.describe(t)}
	for _, s := range tx.others {
		branches = append(branches, s.describe(t))
	}
	return commit.Transaction{Branches: branches, Task: &tx.c.task, Checks: commitChecks{tx}, Facts: commit.Facts{
		Effects: tx.effects, Explicit: tx.explicit, RunsTriggers: tx.runsTriggers, Checked: tx.c.batch.oldestCheckSent,
		Plain: tx.plain.IsPlain(), Reads: tx.plain.Reads(),
		WritesCached: tx.plain.WritesCached(), FiresGuard: tx.plain.FiresGuard(),
		Watched: tx.c.batch.watch.isLeftToCommit(), OnlyCalls: tx.onlyCalls(),
		Last: tx.lastPlan, LikelyTokens: tx.likelyTokens, Epoch: t.Epoch, Spread: !t.HomeOwnsAll(),
		Bare: len(tx.m.deps.Keyspaces.Keyspaces()) == 0 && !needsSchema(t) && !t.CachesResults(),
	}}
}

// describe returns the session's part of its transaction as package commit needs it. t tells which shard is the home
// shard.
func (s *Session) describe(t *topology.Topology) *commit.Branch {
	return &commit.Branch{Backend: s.Backend, State: &s.State, Session: commitSession{s}, BranchFacts: commit.BranchFacts{
		Effects: s.effects, Home: s.Shard() == t.Home(), Ran: s.ran, Undone: s.undone,
		Claims: s.claims.Any(), Keys: len(s.claims.Keys), AtRest: s.holdsFence(), Vouched: s.plain.Vouched(),
		Changed: s.changedStripes(),
	}}
}

// takeResult applies the result of a commit to the transaction and its batch: whether a retry is still possible, and
// what must happen before the client is told of the commit. After an aborted two-phase commit it also restores the
// sessions' settings. It returns err, the commit's error, in the form that the client is to get.
func (tx *Transaction) takeResult(result commit.Result, err error) error {
	if result.Final {
		tx.c.batch.ForbidRetry()
	}
	if result.Surveyed {
		tx.readback.afterEnd = true
	}
	tx.committedByFastPath = result.Plain && err == nil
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

// undoSettings restores the client's settings in the sessions on the shards named in prepared, after an aborted
// two-phase commit. Once a session has run PREPARE TRANSACTION, it keeps what SET has done, whatever becomes of the
// transaction.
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

// invalidateUnwrapped invalidates the cached copies of rows that a statement has changed outside a transaction block.
// That happens if it looked like a read, as a query of a view that calls a function does. Such a change is already
// committed, but has not been acknowledged.
func (tx *Transaction) invalidateUnwrapped() error {
	if !tx.wroteUnwrapped() {
		return nil
	}
	return tx.takeResult(tx.m.committer.Invalidate(&tx.c.task, tx.describe().Branches))
}

// wroteUnwrapped reports whether a session has reported changed rows although the transaction has no transaction block.
// The server has then committed the change by itself.
func (tx *Transaction) wroteUnwrapped() bool {
	return !tx.open() && (tx.current.HasReported() || slices.ContainsFunc(tx.others, (*Session).HasReported))
}

// keptSinceStatement fails if rows may have left the shard within the last $1 milliseconds.
var keptSinceStatement = wire.Own(origin.KeptSinceSQL)

// explainRefusal turns a retryable error into a "not supported" error (0A000) if ringside's trigger in s has refused a
// row that the shard does not own, although no rows have left the shard since the transaction began. The transaction
// has then written the row in the wrong place, and a retry would not help. To learn whether rows have left, it rolls
// the transaction back. It returns any other err as it is.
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

// AskWrote asks the shard whether the transaction has written there, without waiting. Call it after sending the session
// its share of a write on several shards, so that the commit has the answer without a round trip of its own. It also
// requests any written rows whose unique values must be checked on other shards, and sends Sync.
func (s *Session) AskWrote() {
	s.client.batch.watch.sendTake(s)
	s.AskWroteIn(s.Backend)
}

// likelyWriter reports whether the session was sent a statement that may write, and its shard has not answered AskWrote
// with no.
func (s *Session) likelyWriter() bool { return s.effects.Has(bind.Writes) && s.MayHaveWritten() }

// commitChecks implements commit.Checks: the conditions of a transaction that can be tested only during its commit.
type commitChecks struct {
	// tx is the transaction that is being committed.
	tx *Transaction
}

// OwnershipIsOld reports whether a shard must be asked again whether it owns the rows that the client's statements use.
// That is so if the batch sent its oldest such check more than recheckAfter ago, since rows may have moved.
func (c commitChecks) OwnershipIsOld() bool { return c.tx.checkIsOld() }

// DrawnIDs returns an error if an id that the sidecar has allocated for the transaction from a sequence duplicates one
// that a client has written as an explicit value. Call it once the shard has answered commitSession.AskDrawnIDs.
func (c commitChecks) DrawnIDs() error { return c.tx.ids.check(c.tx) }

// AfterStop decides whether a commit may go on in the ordinary way, after one of the checks that allow a faster commit
// has failed on shard and been rolled back. It returns a retryable error if a migration has meanwhile changed an object
// that the transaction uses. Otherwise it makes any check that was put off until the commit: that the unique values
// which the transaction has written exist on no other shard. If they pass, it releases the statement's withheld answer.
func (c commitChecks) AfterStop(shard string) error {
	// A migration's fence does not abort a session that has been sent its COMMIT, so the test is made here.
	if c.tx.routed.Outdated() {
		return ddl.FencedOn(shard)
	}
	return c.tx.c.batch.watch.checkLeftRows()
}

// BeforeCommit prepares the cache for a commit of DDL on shard. It keeps all sidecars from serving or storing cached
// query results, if the DDL may affect those. It also reads the definitions of the shard's cached tables, to find the
// changed ones afterwards. It does nothing for a transaction without DDL.
func (c commitChecks) BeforeCommit(shard string) error {
	env := c.tx.ddlEnv()
	c.tx.ddl.SetCatalogIntent(env, shard)
	return c.tx.ddl.WatchMigration(env, shard)
}

// commitSession implements commit.Session: the statements that this package adds to the round trips of a commit.
type commitSession struct {
	// s is the committing transaction's session on one shard.
	s *Session
}

// CatchUp sends the transaction's savepoints and settings that the session has not run yet.
func (c commitSession) CatchUp() { c.s.client.tx.replayed.replay(c.s) }

// SendRecheck sends the checks that the shard still owns the keys on which the transaction relies. It does not wait,
// and sends nothing if the session holds the lock that keeps all rows from leaving the shard (package rest).
func (c commitSession) SendRecheck() { c.s.sendRecheck() }

// Recheck waits for the session's outstanding answers, and checks again that the shard owns the transaction's keys if
// the last check is old.
func (c commitSession) Recheck() error { return c.s.client.tx.recheck(c.s) }

// AskWrote asks the shard whether the transaction has written there. It does not wait.
func (c commitSession) AskWrote() { c.s.AskWrote() }

// SendAfterCommit sends, behind COMMIT, the queries about any settings and state that the transaction may have left in
// the session. It does not wait.
func (c commitSession) SendAfterCommit() { c.s.client.tx.sendReadback(c.s) }

// AskDrawnIDs asks the shard whether a client may have written, as an explicit value, an id that the sidecar has
// allocated for the transaction. It does not wait. If stops is true, a yes makes the query fail, so that the server
// skips a COMMIT that follows it. Otherwise the answer is kept for commitChecks.DrawnIDs.
func (c commitSession) AskDrawnIDs(stops bool) {
	if drawn := &c.s.client.tx.ids; stops {
		drawn.joinChecks(c.s)
	} else {
		drawn.ask(c.s)
	}
}
