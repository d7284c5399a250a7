package rows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/failpoint"
	"ringside/internal/panics"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// errAborted lifts the poison of a branch when another one has failed.
var errAborted = errors.New("another shard has failed the transaction")

// CommitBranches is CommitSQL for a transaction that has written on several shards. It commits on all of them or on
// none. The first branch decides, and is the only one whose Commit is called; the others are prepared through each.
//
//  1. Every branch holds its shard's view, and has passed the readers' barrier. The cached copies of all changed rows
//     are poisoned.
//  2. The first branch adds the decision, which lists those rows. Nobody sees it yet.
//  3. The other branches are prepared.
//  4. The first branch commits. From now on the transaction is committed, and any Resolver would complete it.
//  5. The prepared branches are committed, the copies are cleaned, and the decision is deleted.
//
// Steps 4 and 5 begin only when the synchronous standbys have the step before: each and Commit fail otherwise.
//
// After an error the caller rolls back the branches that are still open.
func (s *Service) CommitBranches(ctx context.Context, branches []origin.Branch, each origin.ExecEach) error {
	x := &twoPhase{Service: s, each: each}
	writes := make([]*sqlWrite, len(branches))
	for i, b := range branches {
		writes[i] = &sqlWrite{Service: s, shard: b.Shard, tx: b.Tx, report: b.Report}
		x.branches = append(x.branches, &branch{sqlWrite: writes[i], changed: b.Changed, prepareAs: b.PrepareAs})
	}
	before := s.current()
	err := s.repeatWhileStale(ctx, x.attempt, writes...)
	if !x.decided && !errors.Is(err, shard.ErrOutcomeUnknown) {
		s.cfg.Resolver.metrics.commits.WithLabelValues(outcomeAborted).Inc()
		return publicError(err)
	}
	if err == nil {
		err = x.invalidateRest(ctx, before)
	}
	if err != nil { // the decision stays, so a Resolver does what is left
		s.cfg.Resolver.metrics.commits.WithLabelValues(outcomeUnknown).Inc()
		return unacknowledged(err)
	}
	s.cfg.Resolver.metrics.commits.WithLabelValues(outcomeCommitted).Inc()
	return nil
}

// twoPhase is one call of Service.CommitBranches.
type twoPhase struct {
	*Service
	branches []*branch
	each     origin.ExecEach
	id       string // of the decision
	decided  bool   // the deciding branch is known to be committed
	repeated bool   // an attempt has been made
}

// branch is the transaction on one shard.
type branch struct {
	*sqlWrite
	name      origin.BranchName // zero for the deciding one
	changed   origin.Stripes
	prepareAs string

	// Of the present attempt.
	cached    *commit // nil: it has no keys, and no intent
	intent    cache.Intent
	poisonErr error // if the commit goes on, the outbox has the keys, unless they are a batch
}

// inParallel calls do for each branch, and returns the errors by branch.
func (x *twoPhase) inParallel(do func(i int, b *branch) error) []error {
	errs := make([]error, len(x.branches))
	var all panics.Group
	for i, b := range x.branches {
		all.Go(func() { errs[i] = do(i, b) })
	}
	all.Wait()
	return errs
}

func (x *twoPhase) attempt(ctx context.Context, extra time.Duration) error {
	if x.repeated {
		if err := x.passBarrierAgain(); err != nil {
			return err
		}
	}
	x.repeated = true
	if err := x.poison(ctx, extra); err != nil {
		return err
	}
	if err := x.prepare(ctx); err != nil {
		return x.lift(err)
	}
	failpoint.At(failpoint.Prepared)
	switch err := x.branches[0].tx.Commit(""); {
	case errors.Is(err, shard.ErrOutcomeUnknown): // only the deciding shard can tell
		x.endIntents(err)
		return err
	case err != nil:
		x.finishPrepared(ctx, false)
		return x.lift(err)
	}
	x.decided = true
	failpoint.At(failpoint.Decided)
	unfinished := x.finishPrepared(ctx, true)
	failpoint.At(failpoint.BranchesCommitted)
	return errors.Join(x.inParallel(func(i int, b *branch) error { return b.clean(ctx, unfinished[i]) })...)
}

// passBarrierAgain follows ReleaseView, which has let readers in too. Readers take the shards in the same order.
func (x *twoPhase) passBarrierAgain() error {
	byShard := func(a, b *branch) int { return cmp.Compare(a.shard, b.shard) }
	for _, b := range slices.SortedFunc(slices.Values(x.branches), byShard) {
		if err := x.Fleet.PassBarrier(b.tx, len(x.branches)); err != nil {
			return err
		}
	}
	return nil
}

// poison is step 1. After an error no poison is left.
func (x *twoPhase) poison(ctx context.Context, extra time.Duration) error {
	for _, b := range x.branches {
		var err error
		if b.cached, b.intent, err = b.begin(ctx, extra); err != nil {
			return x.lift(err)
		}
	}
	return x.lift(cmp.Or(x.inParallel(func(_ int, b *branch) error {
		if b.cached == nil {
			return nil
		}
		b.poisonErr = b.intent.Poison()
		b.cached.sentAt = time.Now()
		if b.poisonErr == nil || b.cached.mayEnqueue(b.poisonErr) {
			return nil
		}
		return b.cached.classify(b.poisonErr)
	})...))
}

// lift takes the poison away if err, which it returns, has ended an attempt that has committed nothing.
func (x *twoPhase) lift(err error) error {
	if err != nil {
		x.endIntents(errAborted)
	}
	return err
}

func (x *twoPhase) endIntents(result error) {
	x.inParallel(func(_ int, b *branch) error {
		if b.cached == nil {
			return nil
		}
		b.cached = nil
		return b.intent.Finish(result)
	})
}

// prepare is steps 2 and 3. After an error, a branch stays prepared only if its shard or standby is out of reach.
func (x *twoPhase) prepare(ctx context.Context) (err error) {
	changes := make([]origin.BranchChanges, len(x.branches))
	for i, b := range x.branches {
		b.sent, changes[i] = true, b.changes.record(b.shard)
		if b.cached != nil && b.poisonErr != nil && !b.cached.batch {
			failpoint.At(failpoint.Remembering)
			if err := origin.AddToOutbox(b.tx, b.changes.keys); err != nil {
				return enqueueResult(err, b.poisonErr)
			}
		}
	}
	t, decider := x.current(), x.branches[0]
	if x.id, err = origin.Decide(decider.tx, t.Epoch, changes); err != nil {
		return err
	}
	failpoint.At(failpoint.Preparing)
	statements := make([]string, len(x.branches))
	for i := 1; i < len(x.branches); i++ {
		b := x.branches[i]
		b.name = origin.BranchName{Cluster: t.ID(), ID: x.id, Decider: decider.shard, Number: i, Changed: b.changed}
		statements[i] = pgpool.SynchronousSQL + "; " + b.name.PrepareSQL(b.prepareAs)
	}
	errs := x.each(statements)
	if err = cmp.Or(errs...); err == nil {
		return nil
	}
	for i, b := range x.branches {
		if errs[i] != nil {
			b.name = origin.BranchName{} // if it is prepared nonetheless, a Resolver rolls it back
		}
	}
	x.finishPrepared(ctx, false)
	return err
}

// finishPrepared commits the prepared branches or rolls them back, and returns the errors by branch. Where the client's
// session fails to, one of the sidecar's own tries: the former may be lost, or be in another role after SET LOCAL ROLE,
// or a Resolver may have been first.
func (x *twoPhase) finishPrepared(ctx context.Context, commit bool) []error {
	statements := make([]string, len(x.branches))
	for i, b := range x.branches {
		if b.name.ID != "" {
			statements[i] = b.name.FinishSQL(commit)
		}
	}
	errs := x.each(statements)
	if cmp.Or(errs...) == nil {
		return errs
	}
	return x.inParallel(func(i int, b *branch) (err error) {
		if errs[i] != nil {
			_, err = x.Fleet.FinishBranch(ctx, b.shard, b.name, commit)
		}
		return err
	})
}

// clean follows the decision to commit. unfinished is why the branch may still be prepared; its poison stays then.
func (b *branch) clean(ctx context.Context, unfinished error) (result error) {
	if unfinished != nil {
		result = fmt.Errorf("%w: it is committed, but shard %s may show it only when it is reached again: %v",
			shard.ErrOutcomeUnknown, b.shard, unfinished)
	}
	if b.cached == nil {
		return result
	}
	if result == nil && b.poisonErr != nil {
		result = cache.ErrRemembered
	}
	return b.finish(ctx, b.cached, b.intent, result)
}

// invalidateRest invalidates what no poison has covered, and lets the decision go. A flush outlives this sidecar once
// it is begun, so the decision need not stay while readers catch up with it.
func (x *twoPhase) invalidateRest(ctx context.Context, before *topology.Topology) error {
	left := each.Map(x.branches, (*branch).unpoisoned)
	if !slices.ContainsFunc(left, func(c sqlChanges) bool { return len(c.keys)+len(c.whole) > 0 }) {
		x.cfg.Resolver.forget(x.completed())
		return nil
	}
	begun := x.inParallel(func(i int, b *branch) error { return x.beginInvalidation(ctx, b.shard, &left[i], b.report) })
	if err := cmp.Or(begun...); err != nil {
		return err
	}
	x.cfg.Resolver.forget(x.completed())
	return cmp.Or(x.inParallel(func(i int, b *branch) error {
		return x.awaitInvalidation(ctx, b.shard, left[i], before)
	})...)
}

// completed returns the decision without its changes, which are invalidated.
func (x *twoPhase) completed() origin.Decision {
	d := origin.Decision{ID: x.id, Branches: make([]origin.BranchChanges, len(x.branches))}
	for i, b := range x.branches {
		d.Branches[i].Shard = b.shard
	}
	return d
}

// record returns the changes of the named shard as a decision stores them.
func (c sqlChanges) record(name string) origin.BranchChanges {
	r := origin.BranchChanges{Shard: name, Keyspaces: c.wholeNames()}
	for _, k := range c.keys {
		r.Keys = append(r.Keys, origin.ChangedKey{Key: k.Text, CacheVnode: k.CacheVnode, ShardVnode: k.ShardVnode})
	}
	return r
}
