package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/nearcache"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

const (
	nearRetry = 200 * time.Millisecond // after an attempt that has failed
	nearIdle  = time.Second            // between looks at the configuration, which a reload may change
	// nearPatience is how long a change may take before Stalled reports its obstacle.
	nearPatience = 5 * time.Second
)

// settleTurns orders the sidecars for the second step of a change.
var settleTurns = wait.Turns{Step: 250 * time.Millisecond, Limit: 2 * time.Second}

// NearReconciler records the near cache's settings of the configuration file, and takes the second step of each change
// (topology.Near). Every sidecar runs one, and any one is enough. Set the exported fields before use.
type NearReconciler struct {
	ViewTTL  time.Duration
	Topology *topology.Holder
	Feed     EventsFeed
	// Configured returns the settings of the configuration file.
	Configured   func() []nearcache.Setting
	Confirmation func(shard string) *shard.Confirmation
	// Fence is handover.Carrier.Fence.
	Fence func(ctx context.Context, t *topology.Topology, epoch uint64) error
	// Unanimous reports whether all sidecars are known and have this sidecar's topology.
	Unanimous func() bool
	Rank      func() int // this sidecar's position among the live ones, from 0
	Log       *slog.Logger

	obstacles [nearcache.Kinds]atomic.Pointer[obstacle]
}

// obstacle is why the attempts to settle a change have failed.
type obstacle struct {
	since time.Time
	err   error
}

// Stalled returns what has kept the changes of a kind from settling for some seconds, or nil. Any goroutine.
func (r *NearReconciler) Stalled(kind nearcache.Kind) error {
	if o := r.obstacles[kind].Load(); o != nil && time.Since(o.since) >= nearPatience {
		return o.err
	}
	return nil
}

// Run works until ctx ends.
func (r *NearReconciler) Run(ctx context.Context) error {
	var kinds sync.WaitGroup
	defer kinds.Wait()
	kinds.Go(func() { r.keepSettled(ctx, nearcache.Rows) })
	kinds.Go(func() { r.keepSettled(ctx, nearcache.Plain) })
	for ctx.Err() == nil {
		changed := r.Feed.Changed()
		if err := r.recordConfigured(ctx); err != nil {
			r.Log.Debug("a setting of the near cache is not recorded yet", "error", err)
		}
		feed.Await(ctx, changed, wait.Period(nearIdle))
	}
	return nil
}

// recordConfigured turns on what the file wants near, unless the cluster has a record of it.
func (r *NearReconciler) recordConfigured(ctx context.Context) error {
	for _, s := range r.Configured() {
		_, err := r.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
			if _, known := t.NearOf(s.Keys); known {
				return t, nil
			}
			return topology.SetNear(t, s)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *NearReconciler) keepSettled(ctx context.Context, kind nearcache.Kind) {
	obstacles := &r.obstacles[kind]
	for ctx.Err() == nil {
		changed := r.Feed.Changed()
		since := r.Topology.Current().NearUnsettled(kind)
		if since == 0 {
			obstacles.Store(nil)
			feed.Await(ctx, changed, time.Hour)
			continue
		}
		began := time.Now()
		if o := obstacles.Load(); o != nil {
			began = o.since
		}
		if err := r.settle(ctx, kind, since); err != nil {
			obstacles.Store(&obstacle{began, err})
			_ = wait.Sleep(ctx, nearRetry)
		}
	}
}

// settle makes one attempt to complete the changes of a kind up to the epoch since.
func (r *NearReconciler) settle(ctx context.Context, kind nearcache.Kind, since uint64) error {
	settleTurns.Wait(ctx, r.Rank())
	t := r.Topology.Current()
	if t.NearUnsettled(kind) != since {
		return nil
	}
	hold, err := r.excludeEarlier(ctx, t, kind, since)
	if err != nil {
		return err
	}
	if wait.Sleep(ctx, hold) != nil {
		return ctx.Err()
	}
	_, err = r.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.SettleNear(t, kind, since)
	})
	return err
}

// excludeEarlier sees to it that no read or write can begin by a topology from before since. It returns how long those
// that have begun may still matter.
func (r *NearReconciler) excludeEarlier(
	ctx context.Context, t *topology.Topology, kind nearcache.Kind, since uint64,
) (time.Duration, error) {
	if kind == nearcache.Rows {
		if err := requireViews(t, r.Confirmation, since); err != nil {
			return 0, err
		}
		// Earlier confirmations expire within view_ttl, and a writer that takes longer asks for the view again.
		return rowroute.PhaseHold(r.ViewTTL), nil
	}
	// Without a catalog, a rival topology of the same epoch would pass the fence.
	if r.Feed.Catalog() == nil && !r.Unanimous() {
		return 0, errors.New("not all sidecars have the same ring")
	}
	// A reader whose connection the fence has ended may use the rest of its lease.
	var longest time.Duration
	for _, n := range t.Near() {
		longest = max(longest, n.Writes)
	}
	return longest, r.Fence(ctx, t, since)
}

// requireViews fails unless the views of all shards are at an epoch or later.
func requireViews(t *topology.Topology, confirmation func(shard string) *shard.Confirmation, epoch uint64) error {
	for _, s := range t.Shards {
		if view, _ := confirmation(s.Name).View(); view.Epoch < epoch {
			return fmt.Errorf("shard %s has not reached epoch %d", s.Name, epoch)
		}
	}
	return nil
}
