package reconcile

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/tabletoken"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// heldFeed commits to a Holder.
type heldFeed struct {
	EventsFeed
	*feed.Inbox
	held *topology.Holder
}

func (f heldFeed) Changed() <-chan struct{} { return f.Inbox.Changed() }

func (f heldFeed) Update(ctx context.Context, change feed.Change) (*topology.Topology, error) {
	return feed.UpdateWith(ctx, f.held, f.Commit, change)
}

func (f heldFeed) Commit(_ context.Context, _, next *topology.Topology) error {
	f.held.Publish(next)
	f.Notify()
	return nil
}

// Writers keep their part for a whole hold after the last change, and a pause ends by itself.
func TestCachedTablesSettleAfterTheHoldAndResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := &topology.Holder{}
		f := heldFeed{Inbox: feed.NewInbox(feed.InboxDeps{Topology: held}), held: held}
		commit := func(next *topology.Topology, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
			_ = f.Commit(t.Context(), nil, next) // never fails
		}
		after := func(d time.Duration, a, b topology.CacheState) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if top := held.Current(); top.Token(tabletoken.Of("p.a")).State != a || top.Token(tabletoken.Of("p.b")).State != b {
				t.Fatalf("got %+v, want %q and %q", top.Results().Tables, a, b)
			}
		}
		commit(topology.Found("id", nil, nil, false))
		commit(topology.CacheTables(held.Current(), 0, "p.a", "p.b"))
		r := &ResultsReconciler{
			ViewTTL: time.Second, Topology: held, Feed: f, Rank: func() int { return 0 }, Log: slog.New(slog.DiscardHandler),
		}
		go func() { _ = r.Run(t.Context()) }() // never fails
		hold := rowroute.PhaseHold(r.ViewTTL)

		commit(topology.UncacheTables(held.Current(), "p.a"))
		after(hold/2, topology.CacheLeaving, topology.CacheOn)
		commit(topology.PauseTables(held.Current(), time.Now(), func(int) time.Duration { return 5 * time.Minute }, "p.b"))
		after(hold-time.Millisecond, topology.CacheLeaving, topology.CachePausing)
		after(hold, "", topology.CachePaused)
		after(4*time.Minute, "", topology.CachePaused)
		after(time.Minute, "", topology.CacheOn)
	})
}
