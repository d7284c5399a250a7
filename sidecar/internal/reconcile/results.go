package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"ringside/internal/wait"
	"ringside/shard"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// ResultsReconciler takes the second step of each change of a cached table (topology.CachedTable), and ends the pauses
// that are over. Every sidecar runs one, and any one is enough. Set the fields before Run.
type ResultsReconciler struct {
	ViewTTL      time.Duration
	Topology     *topology.Holder
	Feed         EventsFeed
	Confirmation func(shard string) *shard.Confirmation
	Rank         func() int // this sidecar's position among the live ones, from 0
	Log          *slog.Logger
}

// Run works until ctx ends.
func (r *ResultsReconciler) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed, results := r.Feed.Changed(), r.Topology.Current().Results()
		var err error
		switch idle := untilResume(results, time.Now()); {
		case slices.ContainsFunc(results.Tables, func(c topology.CachedTable) bool { return !c.Settled() }):
			err = r.settle(ctx, results.Since)
		case idle <= 0:
			settleTurns.Wait(ctx, r.Rank())
			err = r.commit(ctx, results.Since, func(t *topology.Topology) (*topology.Topology, error) {
				return topology.ResumeTables(t, time.Now())
			})
		default:
			feed.Await(ctx, changed, idle)
		}
		if err != nil {
			r.Log.Debug("a change of cached tables is not complete yet", "error", err)
			_ = wait.Sleep(ctx, nearRetry)
		}
	}
	return nil
}

// untilResume returns the time to the end of the first pause, but at most a minute, since the clock may be set.
func untilResume(results topology.Results, now time.Time) time.Duration {
	idle := time.Minute
	for _, c := range results.Tables {
		if c.State == topology.CachePaused {
			idle = min(idle, time.Unix(c.PausedUntil, 0).Sub(now))
		}
	}
	return idle
}

// settle makes one attempt to complete the changes up to the epoch since.
func (r *ResultsReconciler) settle(ctx context.Context, since uint64) error {
	settleTurns.Wait(ctx, r.Rank())
	if err := requireViews(r.Topology.Current(), r.Confirmation, since); err != nil {
		return err
	}
	if err := wait.Sleep(ctx, rowroute.PhaseHold(r.ViewTTL)); err != nil {
		return err
	}
	return r.commit(ctx, since, topology.SettleResults)
}

// commit does nothing if the records have changed after the epoch since: that change needs a wait of its own.
func (r *ResultsReconciler) commit(ctx context.Context, since uint64, change feed.Change) error {
	_, err := r.Feed.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		if t.Results().Since != since {
			return t, nil
		}
		return change(t)
	})
	return err
}
