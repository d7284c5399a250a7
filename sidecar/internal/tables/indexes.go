package tables

import (
	"context"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/internal/feed"
)

// indexPause is the time between two looks for indexes that no move needs, unless the topology changes.
const indexPause = 30 * time.Second

// DropIndexes removes the vnode indexes that are left over, until ctx ends. A look opens a session on each shard, so
// only the first of the sidecars makes it.
func (r *Reconciler) DropIndexes(ctx context.Context) error {
	for failures := 0; ctx.Err() == nil; {
		changed := r.Feed.Inbox.Changed()
		if r.Rank() == 0 && r.Topology.Current().ChangingTable() == nil {
			if err := r.Mover.DropIndexes(ctx); err == nil {
				failures = 0
			} else if failures++; failures == warnAfter && ctx.Err() == nil {
				r.Log.Warn("indexes that no move needs could not be dropped, or a shard cannot be asked", "error", err)
			}
		}
		if feed.Await(ctx, changed, indexPause) {
			_ = wait.Sleep(ctx, retryPause) // epochs come in bursts
		}
	}
	return nil
}
