package feed

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/topologycopy"
	"ringside/internal/wait"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/topology"
)

const (
	// Timeout bounds one request to the catalog, a shard or a cache server.
	Timeout = 2 * time.Second

	// pollInterval is how often a poller reads the catalog without news, in case a hint was lost.
	pollInterval = 5 * time.Second
	// retryInterval replaces it while the catalog fails, so that its return is soon known.
	retryInterval = time.Second
	// RareInterval is about how often any other sidecar reads the catalog without news.
	RareInterval = 5 * time.Minute
	// Those sidecars all hear of a change at once, and each opens a session to read it. So each waits staggerStep
	// longer than the one before it, in a cycle of staggerSteps.
	staggerStep, staggerSteps = 4 * time.Millisecond, 50
	// suspectInterval limits the reads of the catalog that Inbox.Suspect causes.
	suspectInterval = 50 * time.Millisecond
	// debounce turns a burst of wake-ups into one step.
	debounce = 10 * time.Millisecond
)

// Deps is what a Feed works with.
type Deps struct {
	Inbox   *Inbox
	History *History
	Catalog *Catalog             // nil: the cluster has none
	Copies  *topologycopy.Keeper // nil: the cluster has a catalog
	Peers   *peers.Peers
	// CheckFork says why this sidecar must not commit a change in a cluster without a catalog.
	CheckFork func(ctx context.Context, from, next *topology.Topology) error
	// BeforePublish opens the connections that t needs. AfterPublish has the front ends take the new topology.
	BeforePublish func(t *topology.Topology)
	AfterPublish  func()
	// File keeps the topology for the next start.
	File string
	Log  *slog.Logger
}

// Feed keeps this sidecar's topology up to date and commits changes of it.
type Feed struct {
	*Inbox
	deps Deps

	publishing  sync.Mutex                // held while a topology takes effect, so that none follows a newer one
	polled      time.Time                 // only Run uses it
	rare        time.Duration             // this sidecar's variation of RareInterval
	warnedAt    atomic.Pointer[time.Time] // of a failure of the catalog
	publishedAt atomic.Pointer[time.Time]
}

// New returns a Feed. It does no I/O.
func New(deps Deps) *Feed {
	return &Feed{Inbox: deps.Inbox, deps: deps, rare: RareInterval/2 + rand.N(RareInterval)}
}

// Polls reports whether this sidecar is one of the few that poll the catalog. The others hear of each change from
// gossip, shards and cache servers, and so need no session there.
func (f *Feed) Polls() bool { return f.rank() < wait.Pollers }

func (f *Feed) rank() int {
	if f.deps.Catalog == nil {
		return 0 // a look at the news costs nothing
	}
	return f.deps.Peers.Rank()
}

// Catalog returns the cluster's catalog, or nil.
func (f *Feed) Catalog() *Catalog { return f.deps.Catalog }

// Run keeps the topology, and its copies on the cache servers, up to date until ctx ends.
func (f *Feed) Run(ctx context.Context) error {
	var keeper sync.WaitGroup
	defer keeper.Wait()
	if f.deps.Copies != nil {
		keeper.Go(func() { f.deps.Copies.Run(ctx) })
	}
	timer := time.NewTimer(pollInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.Wakeups():
		case <-timer.C:
		}
		timer.Reset(f.step(ctx))
		if wait.Sleep(ctx, debounce) != nil {
			return nil
		}
	}
}

// step acts on the news once, and returns the longest time until the next step.
func (f *Feed) step(ctx context.Context) time.Duration {
	rank := f.rank()
	next := min(f.interval(rank), pollInterval) // the rank may change
	suspected, pending := f.takeSuspicion(time.Since(f.polled) < suspectInterval)
	if pending {
		next = suspectInterval
	}
	if suspected || f.behind() || time.Since(f.polled) >= f.interval(rank) {
		if rank >= wait.Pollers {
			wait.Turns{Step: staggerStep}.Wait(ctx, rank%staggerSteps)
		}
		f.polled = time.Now()
		f.Refresh(ctx)
		next = min(next, f.interval(rank))
		if f.behind() {
			next = min(next, 500*time.Millisecond) // the source of the later topology did not answer
		}
	}
	if f.deps.Catalog != nil && f.deps.History.FetchMissing(ctx) {
		next = min(next, time.Second)
	}
	return next
}

// interval returns the longest time between two reads of the catalog.
func (f *Feed) interval(rank int) time.Duration {
	switch failing := f.deps.Catalog != nil && f.deps.Catalog.Failure() != nil; {
	case rank < wait.Pollers && failing:
		return retryInterval
	case rank < wait.Pollers || failing:
		return pollInterval
	}
	return f.rare
}

// Age returns how long this sidecar has had its topology.
func (f *Feed) Age() time.Duration {
	if at := f.publishedAt.Load(); at != nil {
		return time.Since(*at)
	}
	return 0
}

// behind reports whether a peer, a cache server or a shard has a later topology than this sidecar.
func (f *Feed) behind() bool {
	t := f.topology.Current()
	if f.deps.Catalog == nil {
		return f.successor(t) != nil
	}
	return f.Heard() > t.Epoch || f.deps.History.beyond(t)
}

// Refresh publishes the latest topology that is available.
func (f *Feed) Refresh(ctx context.Context) {
	best := f.topology.Current()
	if f.deps.Catalog == nil {
		if next := f.successor(best); next != nil {
			f.Publish(next)
		}
		return
	}
	if t, err := f.deps.Catalog.Load(ctx, best); err != nil {
		if last := f.warnedAt.Load(); last == nil || time.Since(*last) >= pollInterval {
			f.warnedAt.Store(new(time.Now()))
			f.deps.Log.Warn("cannot read the topology from the catalog", "error", err)
		}
	} else if t != nil && t.Epoch > best.Epoch {
		best = t
	}
	for _, sh := range best.Shards {
		if f.deps.History.epoch(sh.Name) > best.Epoch {
			if t := f.deps.History.copyOn(ctx, sh.Name); t != nil && t.Epoch > best.Epoch {
				best = t
				f.Suspect() // the next read shows whether the catalog has gone back
			}
		}
	}
	if best != f.topology.Current() {
		f.Publish(best)
	}
}

// Recover publishes the cache servers' copy of the topology if that is later than t, and reports whether it is. It is
// for a topology that no sidecar has. While one may have it, only gossip can tell it from a rival that was displaced.
func (f *Feed) Recover(ctx context.Context, t *topology.Topology) bool {
	if f.deps.Copies == nil {
		return false
	}
	copied := f.deps.Copies.Successor(ctx, t)
	if copied != nil {
		f.deps.Log.Info("no sidecar has the latest topology: taking it from the cache servers", "epoch", copied.Epoch)
		f.Publish(copied)
	}
	return copied != nil
}

// Publish makes t this sidecar's topology, unless it has a later one. It does not write to the catalog.
func (f *Feed) Publish(t *topology.Topology) {
	f.publishing.Lock()
	defer f.publishing.Unlock()
	f.publishLocked(t)
}

func (f *Feed) publishLocked(t *topology.Topology) (published bool) {
	now := f.topology.Current()
	if now != nil && (f.deps.Catalog != nil && t.Epoch <= now.Epoch || !t.Supersedes(now)) {
		return false
	}
	f.identity().follow(t, f.deps.Peers.SetCluster)
	f.deps.BeforePublish(t)
	f.publishedAt.Store(new(time.Now()))
	f.publish(t)
	f.deps.AfterPublish()
	f.deps.Peers.SetTopology(t)
	f.Notify()
	f.deps.Log.Info("topology published",
		"epoch", t.Epoch, "digest", t.Digest(), "caches", len(t.Caches), "shards", len(t.Shards))
	if f.deps.Catalog == nil || f.deps.Catalog.suspended.Load() == nil {
		f.save(t)
	}
	return true
}

func (f *Feed) save(t *topology.Topology) {
	if err := topology.Save(f.deps.File, t); err != nil {
		f.deps.Log.Warn("cannot save the topology for the next start", "error", err)
	}
}

// Resume ends Catalog.Suspend.
func (f *Feed) Resume() {
	f.publishing.Lock()
	defer f.publishing.Unlock()
	f.deps.Catalog.suspended.Store(nil)
	f.save(f.topology.Current())
}

func (f *Feed) identity() *Identity { return f.Inbox.deps.Identity }

// NoteUpgrade tells the peers that this sidecar belongs to c, if c has a later format. A sidecar that missed an upgrade
// learns of it from the cache servers' markers, because upgraded peers do not gossip with it until then.
func (f *Feed) NoteUpgrade(c Cluster) { f.identity().raise(c, f.deps.Peers.SetCluster) }
