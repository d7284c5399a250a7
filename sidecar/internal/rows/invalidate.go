package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// invalidateRounds is how often Invalidate tries under a changing view before it returns an error.
const invalidateRounds = 4

// Invalidate deletes the cached copies of rows of the named shard. The rows' changes must already be visible there.
//
// It works like a writer's clean step, but no fence holds the shard's view, so this can happen:
//
//  1. Invalidate reads the view, which names server A only, and stalls.
//  2. A ring change begins, and the warmer copies the old entry from A to B.
//  3. Invalidate deletes the entry on A. After the change, readers find the old row on B.
//
// Therefore it checks the view again afterwards, and deletes the entries that a later view has added. No entry reaches
// a new server until the next phase has lasted longer than view_ttl (rowroute.WarmAfter), so a view that was requested
// less than view_ttl before the end has missed none. The end of a freeze has no such delay, which rowroute.Frozen
// covers.
//
// gone says, by key, whether all copies of the row are deleted. It is false while a ring change leaves a copy that
// writers cannot reach and readers may still use (topology.Copies.Frozen). An error says what could not be deleted;
// gone may still be true for some keys.
func (b *Backend) Invalidate(ctx context.Context, name string, keys []keyspace.Key) (gone []bool, err error) {
	gone, _, err = b.invalidate(ctx, name, keys)
	return gone, err
}

// invalidate is Invalidate that also returns for how long near copies of the rows may still be served.
func (b *Backend) invalidate(
	ctx context.Context, name string, keys []keyspace.Key,
) (gone []bool, near time.Duration, err error) {
	gone = make([]bool, len(keys))
	cleaned := make([][]cache.Ref, len(keys))
	var failed cache.CleanError
	for range invalidateRounds {
		view, t, asked, err := b.recentView(ctx, name)
		if err != nil {
			return make([]bool, len(keys)), 0, err
		}
		var added [][]cache.Ref
		for i := range keys {
			lists, frozen := b.written.Of(b.Rule.Topologies.At(view.From), t, view, &keys[i])
			gone[i] = !frozen
			for _, refs := range lists {
				if refs = without(refs, cleaned[i]); len(refs) > 0 {
					added = append(added, refs)
					cleaned[i] = append(cleaned[i], refs...)
				}
			}
		}
		failpoint.At(failpoint.Forgetting)
		if err := b.Cache.CleanMany(ctx, added); err != nil {
			clean, ok := errors.AsType[*cache.CleanError](err)
			if !ok {
				return make([]bool, len(keys)), 0, err
			}
			failed.Refs, failed.Err = append(failed.Refs, clean.Refs...), clean.Err
		}
		latest, _ := b.Fleet.Confirmation(name).View()
		if !viewUnchanged(view, latest, wait.Since(asked), b.Rule.ViewTTL) {
			continue
		}
		if failed.Err == nil {
			return gone, nearWait(t, b.current(), keys), nil
		}
		for i := range keys {
			ofRow := func(ref cache.Ref) bool { return slices.Contains(cleaned[i], ref) }
			gone[i] = gone[i] && !slices.ContainsFunc(failed.Refs, ofRow)
		}
		return gone, nearWait(t, b.current(), keys), &failed
	}
	return make([]bool, len(keys)), 0, fmt.Errorf(
		"the view of shard %s has changed %d times under the deletion of cached rows, or it took too long each time",
		name, invalidateRounds)
}

// viewUnchanged reports whether no later view can have put entries on further servers. latest is the last view heard
// from the shard, and age the time since view was requested.
func viewUnchanged(view, latest shard.View, age, viewTTL time.Duration) bool {
	return latest.Same(view) && age <= viewTTL
}

// without removes the cleaned refs from refs, in place and keeping their order.
func without(refs, cleaned []cache.Ref) []cache.Ref {
	return slices.DeleteFunc(refs, func(r cache.Ref) bool { return slices.Contains(cleaned, r) })
}

// recentView returns a shard's view, the topology of its epoch, and the time when the view was requested. It asks the
// shard unless the last confirmation has half of view_ttl left.
func (b *Backend) recentView(ctx context.Context, name string) (shard.View, *topology.Topology, time.Time, error) {
	view, asked := b.Fleet.Confirmation(name).View()
	if t := b.Rule.Topologies.At(view.Epoch); t != nil && wait.Since(asked) <= b.Rule.ViewTTL/2 {
		return view, t, asked, nil
	}
	asked = time.Now()
	view, t, err := b.History.View(ctx, name)
	return view, t, asked, err
}
