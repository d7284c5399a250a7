package rows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/tabletoken"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// This file has the steps by which a Resolver completes another coordinator's commit. Any number of sidecars may take
// them at once, and the coordinator too.

const (
	// orphanPatience is the age from which a branch that cannot be finished is reported. A living coordinator, or the
	// server's limit on an idle transaction, has normally decided by then.
	orphanPatience = 5 * time.Second
	decisionBatch  = 64
)

// ErrDeciderGone says that the topology lacks the shard which has the decision of a prepared transaction.
var ErrDeciderGone = errors.New("the shard that has its decision is not in the cluster")

// finishOrphans finishes the named shard's branches that have been overdue for delay, and returns those that are left.
func (r *Resolver) finishOrphans(ctx context.Context, name string, delay time.Duration) (left *Unresolved) {
	branches, err := r.backend.Fleet.PreparedBranches(ctx, name, r.backend.current().ID())
	if err != nil {
		return nil // the shard's own state tells of that
	}
	unreachable := map[string]error{} // deciding shards, each of which may take long to fail
	for _, b := range branches {
		if b.Age >= 0 && b.Age < origin.OrphanAge+delay {
			continue
		}
		err := unreachable[b.Name.Decider]
		if err == nil {
			err = r.finishOrphan(ctx, name, b.Name)
		}
		if down, ok := errors.AsType[*shard.DownError](err); ok && down.Shard != name {
			unreachable[b.Name.Decider] = err
		}
		if err != nil && b.Age.Abs() >= orphanPatience {
			left = cmp.Or(left, &Unresolved{Shard: name, Branch: b.Name.String(), Decider: b.Name.Decider, Err: err})
			left.Count++
		}
	}
	return left
}

func (r *Resolver) finishOrphan(ctx context.Context, name string, n origin.BranchName) error {
	if r.backend.current().ShardIndex(n.Decider) < 0 {
		return ErrDeciderGone
	}
	decision, err := r.backend.Fleet.Outcome(ctx, n)
	if err != nil {
		return err
	}
	failpoint.At(failpoint.Resolving)
	outcome, finished := outcomeAborted, false
	if decision == nil {
		finished, err = r.backend.Fleet.FinishBranch(ctx, name, n, false)
	} else {
		outcome = outcomeCommitted
		finished, err = r.commitOrphan(ctx, name, n, decision)
	}
	if finished {
		r.metrics.resolved.WithLabelValues(outcome).Inc()
		r.deps.Log.Info("finished a prepared transaction in place of its coordinator",
			"shard", name, "transaction", n.String(), "outcome", outcome)
	}
	return err
}

// commitOrphan commits a branch between poison and clean. The coordinator's poison is not enough:
//
//  1. The coordinator dies after the decision. No sidecar reaches the branch's shard until the poison has expired.
//  2. A reader caches the row, which is still the old one.
//  3. The branch is committed.
//
// It commits even if it cannot poison, since the branch blocks the change of the ring that would take a dead cache
// server out. Nobody has been told of the commit, and completeDecisions invalidates the rows in any case.
func (r *Resolver) commitOrphan(
	ctx context.Context, name string, n origin.BranchName, d *origin.Decision,
) (finished bool, err error) {
	b := r.backend
	var keys []keyspace.Key
	if n.Number < len(d.Branches) {
		keys = b.recordedKeys(d.Branches[n.Number])
	}
	intent := b.Cache.BeginBatch(ctx, batchTime(len(keys)))
	if view, by, _, err := b.recentView(ctx, name); err == nil {
		// The branch holds the view, if it has keys.
		c := commit{Service: &Service{Backend: b}, loc: source{shard: name}}
		c.loc.View, c.loc.By = view, by
		if c.add(intent, keys) == nil {
			_ = intent.Poison() // see above
		}
	}
	finished, err = b.Fleet.FinishBranch(ctx, name, n, true)
	failpoint.At(failpoint.Resolved)
	result := err
	if _, refused := errors.AsType[*origin.RoleError](err); !refused {
		result = unacknowledged(err)
	}
	_ = intent.Finish(result) // likewise
	return finished, err
}

// completeDecisions invalidates the rows of the named shard's decisions that have been overdue for delay, and deletes
// those. Whoever has committed their branches may have died before it cleaned, and nothing else keeps the keys.
func (r *Resolver) completeDecisions(ctx context.Context, name string, delay time.Duration) error {
	for {
		decisions, err := r.backend.Fleet.Decisions(ctx, name, origin.DecisionAge+delay, decisionBatch)
		if err != nil {
			return err
		}
		full := len(decisions) == decisionBatch
		if decisions = r.withoutPrepared(ctx, decisions); len(decisions) == 0 {
			return nil
		}
		var ids []string
		var changes []origin.BranchChanges
		for _, d := range decisions {
			ids, changes = append(ids, d.ID), append(changes, d.Branches...)
		}
		if err := r.invalidate(ctx, changes); err != nil {
			return err
		}
		if err := r.backend.Fleet.DeleteDecisions(ctx, name, ids); err != nil || !full {
			return err
		}
	}
}

// withoutPrepared removes the decisions that may still have a prepared branch. All branches were prepared before their
// decision could be read, so one that is missing afterwards is committed. That commit must be on the standby too:
//
//  1. COMMIT PREPARED succeeds on a shard whose standby has only the PREPARE.
//  2. The decision is deleted.
//  3. The standby is promoted. A Resolver finds the branch without a decision, and rolls it back.
func (r *Resolver) withoutPrepared(ctx context.Context, decisions []origin.Decision) []origin.Decision {
	type answer struct {
		branches []origin.PreparedBranch
		err      error
	}
	t, answers := r.backend.current(), map[string]*answer{}
	return slices.DeleteFunc(decisions, func(d origin.Decision) bool {
		return mayBePrepared(t, d, func(name string) ([]origin.PreparedBranch, error) {
			if answers[name] == nil {
				branches, err := r.backend.Fleet.UnfinishedBranches(ctx, name, t.ID())
				answers[name] = &answer{branches, err}
			}
			return answers[name].branches, answers[name].err
		})
	})
}

// mayBePrepared reports whether a branch of d may be prepared on a shard of the cluster. on lists those of a shard.
func mayBePrepared(t *topology.Topology, d origin.Decision, on func(string) ([]origin.PreparedBranch, error)) bool {
	for i, b := range d.Branches {
		switch {
		case i == 0:
		case t.ShardIndex(b.Shard) >= 0:
			prepared, err := on(b.Shard)
			if err != nil || slices.ContainsFunc(prepared, func(p origin.PreparedBranch) bool { return p.Name.ID == d.ID }) {
				return true
			}
		case t.Epoch < d.Epoch: // this sidecar has not heard of the shard yet; otherwise it has been removed
			return true
		}
	}
	return false
}

// invalidate deletes the cached copies of committed changes, and begins the flushes that they need.
func (r *Resolver) invalidate(ctx context.Context, changes []origin.BranchChanges) error {
	if failpoint.Without(failpoint.Recovery) {
		return nil
	}
	t := r.backend.current()
	keys, keyspaces := map[string][]keyspace.Key{}, map[string][]string{}
	for _, c := range changes {
		name := c.Shard
		if t.ShardIndex(name) < 0 {
			name = t.Home()
		}
		for _, k := range r.backend.recordedKeys(c) {
			if tabletoken.Is(k.Keyspace) {
				keys[name] = append(keys[name], k)
			} else if i := t.RowShard(&k); i != ring.None { // the row may have moved since
				keys[t.Shards[i].Name] = append(keys[t.Shards[i].Name], k)
			}
		}
		if len(c.Keyspaces) > 0 {
			keyspaces[name] = slices.Compact(slices.Sorted(slices.Values(append(keyspaces[name], c.Keyspaces...))))
		}
	}
	var errs []error
	for name, names := range keyspaces {
		if err := r.deps.Flusher.flush(ctx, name, names, whySQLFlushes); err != nil {
			errs = append(errs, fmt.Errorf("flushing keyspace %s: %w", names[0], err))
		}
	}
	for name, keys := range keys {
		for some := range slices.Chunk(keys, invalidateSize) {
			gone, err := r.backend.Invalidate(ctx, name, some)
			if err == nil && slices.Contains(gone, false) {
				err = errCopyUnreachable
			}
			if err != nil {
				errs = append(errs, err)
				break // each further part would wait for the same server
			}
		}
	}
	return cmp.Or(errs...)
}

// recordedKeys returns the keys to invalidate for a branch of a decision.
func (b *Backend) recordedKeys(c origin.BranchChanges) []keyspace.Key {
	if failpoint.Without(failpoint.Recovery) {
		return nil
	}
	pending := make([]origin.Remembered, len(c.Keys))
	for i, k := range c.Keys {
		pending[i] = origin.Remembered{Key: k.Key, CacheVnode: k.CacheVnode, ShardVnode: k.ShardVnode}
	}
	keys, _ := b.pendingKeys(pending)
	return keys
}
