package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"ringside/shard/catalog"
	"ringside/shard/origin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// lifecycle carries cache servers through their states: what health.go decides, it commits. Every sidecar runs one, and any of them can do
// all of it; who acts first is agreed by their names (turn), and of two that act at the same time one is too late.
//
// Two loops, so that a server that is slow to be made ready does not keep another one in the ring that is gone:
//
//	judge:   in use -> down; down -> joining; what has been handed over is forgotten
//	prepare: joining -> active; a server that is back or was started anew gets a new generation (intake.go)
type CacheReconciler struct {
	CacheDeps
	met        *ringMetrics
	passes     [2]atomic.Uint64 // completed by reconcileRing and by reconcileAdmission
	lastWarned time.Time        // of votes that are no majority; only reconcileRing uses it
	lastCensus time.Time        // before an overtake; only reconcileRing uses it
}

// CacheDeps is what a CacheReconciler works with.
type CacheDeps struct {
	Name      string // of this sidecar
	Scope     string // see feed.Scope
	Timing    Timing
	Trigger   Trigger
	Topology  *topology.Holder
	Feed      *feed.Feed
	Prober    *Prober
	Agreement *Agreement
	Fleet     *origin.Fleet
	Handover  *handover.Carrier
	// AllHave reports whether all live sidecars have reached the epoch.
	AllHave func(epoch uint64) bool
	// Bootstrap makes a first topology, for a sidecar that started without a usable cache server.
	Bootstrap func(ctx context.Context) (*topology.Topology, error)
	Log       *slog.Logger
}

// Timing holds the waits of a ring change that do not follow from the configuration. Tests shorten them.
type Timing struct {
	// MinChange is the least time that a change stays in the topology, so that every sidecar sees what it lost.
	MinChange time.Duration
	// LostAfter is how long a sidecar without a catalog waits for a topology that only the cache servers know of.
	LostAfter time.Duration
}

// DefaultTiming returns the Timing of production.
func DefaultTiming() Timing { return Timing{MinChange: 3 * time.Second, LostAfter: 5 * time.Second} }

// NewCacheReconciler returns a CacheReconciler. It does no I/O.
func NewCacheReconciler(deps CacheDeps, reg prometheus.Registerer) *CacheReconciler {
	return &CacheReconciler{CacheDeps: deps, met: newRingMetrics(reg, func() bool {
		t := deps.Topology.Current()
		return t != nil && t.Changing()
	})}
}

// Passes returns how many passes both loops have completed.
func (r *CacheReconciler) Passes() uint64 { return min(r.passes[0].Load(), r.passes[1].Load()) }

const (
	// lookEvery is how often is looked without a reason, lookAtRest while there is nothing that time alone could make a reason: an idle sidecar has few causes to wake.
	resyncInterval     = 200 * time.Millisecond
	idleResyncInterval = time.Second
	retryAfter         = time.Second // a failure
	// A sidecar whose turn it is to commit has commitApart until the next one does it; one that has to make servers ready before has prepareApart.
	commitStagger = 300 * time.Millisecond
	admitStagger  = time.Second
	// censusWithin bounds the question who looks after the cache servers.
	censusTimeout = 500 * time.Millisecond
	// warnAgain is how long a warning that would be repeated all the time is not.
	warnInterval = time.Minute
	// partlyAfter is how long those hand-overs that are done wait for others, so that a change ends in one step and not in many.
	partialFinishAfter = time.Minute
	// calmWithin bounds how long a change waits for sidecars that do not agree on the one before, where it might be displaced.
	stableTimeout = 5 * time.Second
	// hearWithin bounds how long sidecars that have not heard of a change keep it from being finished, and where it might be displaced plain keys from being carried.
	propagationTimeout = 30 * time.Second
	// shardPatience is how long a shard that is down keeps a change from being finished. It catches up by itself.
	ShardDownTimeout = 30 * time.Second
)

// run carries on until ctx ends.
func (r *CacheReconciler) Run(ctx context.Context) error {
	var group errgroup.Group
	admission := NewTrigger()
	group.Go(func() error {
		r.loop(ctx, r.Trigger, func(ctx context.Context, p *pending) {
			admission.Wake()
			r.reconcileRing(ctx, p)
			r.passes[0].Add(1)
		})
		return nil
	})
	in := &admissionState{adopted: map[string]time.Time{}, marked: map[string]string{}}
	group.Go(func() error {
		r.loop(ctx, admission, func(ctx context.Context, p *pending) {
			r.reconcileAdmission(ctx, p, in)
			r.passes[1].Add(1)
		})
		return nil
	})
	return group.Wait()
}

func (r *CacheReconciler) loop(ctx context.Context, wake <-chan struct{}, step func(context.Context, *pending)) {
	p := &pending{since: map[string]time.Time{}}
	timer := time.NewTimer(resyncInterval)
	defer timer.Stop()
	for ctx.Err() == nil {
		changed := r.Feed.Changed()
		p.begin(time.Now())
		step(ctx, p)
		p.end()
		pause := resyncInterval + p.retry
		if p.retry == 0 && len(p.since) == 0 && r.idle() {
			pause = idleResyncInterval
		}
		timer.Reset(pause)
		if p.retry > 0 {
			select {
			case <-ctx.Done():
			case <-timer.C:
			}
			continue
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-changed:
		case <-timer.C:
		}
	}
}

// atRest says whether only news can bring something to do.
func (r *CacheReconciler) idle() bool {
	b := r.Agreement.Tally(time.Now())
	return idle(r.Topology.Current(), &b, r.Prober.Statuses())
}

// judge does what needs no cache server to be asked.
func (r *CacheReconciler) reconcileRing(ctx context.Context, p *pending) {
	t, b, seen := r.Topology.Current(), r.Agreement.Tally(p.now), r.Prober.Statuses()
	for i := range t.Caches {
		r.Prober.met.votes.WithLabelValues(t.Caches[i].Name).Set(float64(len(b.Against[t.Caches[i].Name])))
	}
	if t.Undecided() {
		return
	}
	r.Feed.NoteUpgrade(upgradeSeen(t, seen, len(b.live) == 1 && r.Feed.Catalog() == nil))
	if names, rank := b.votedDown(r.Name, append(failing(t, &b), lingering(t, &b, seen)...)); len(names) > 0 && myTurn(rank, p.of("down", names), commitStagger) {
		names, dead := r.confirmDown(ctx, t, &b, names)
		dead = slices.DeleteFunc(dead, func(name string) bool {
			c := &t.Caches[t.CacheIndex(name)]
			return seen[name].Keeps(t, c) && t.InUse(c)
		})
		if len(names) > 0 && r.commit(ctx, p, t, "down", names, func() (*topology.Topology, error) { return topology.TakeOut(t, names, dead) }) {
			return
		}
	}
	if !r.Agreement.stable(ctx, p.now) || r.overtake(ctx, t, &b, p) {
		return
	}
	if names := returning(t, &b, seen); len(names) > 0 && myTurn(b.rank(r.Name, names...), p.of("return", names), commitStagger) &&
		r.commit(ctx, p, t, "return", names, func() (*topology.Topology, error) { return topology.Rejoin(t, names) }) {
		return
	}
	if reasons := newlyKept(t, seen); len(reasons) > 0 && myTurn(b.rank(r.Name), p.of("keep", nil), commitStagger) &&
		r.commit(ctx, p, t, "keep", slices.Sorted(maps.Keys(reasons)), func() (*topology.Topology, error) { return topology.NoteKept(t, reasons) }) {
		return
	}
	r.finish(ctx, t, &b, p)
}

// newlyKept lists why mode auto keeps the plain keys of servers, where the topology does not say so yet.
func newlyKept(t *topology.Topology, seen map[string]Status) map[string]topology.KeepReason {
	reasons := map[string]topology.KeepReason{}
	for _, c := range t.Caches {
		if why := seen[c.Name].Kept; t.Format() > topology.Format1 && c.Kept == "" && c.RunID != "" && why != "" && why != KeptByConfiguration {
			reasons[c.Name] = why
		}
	}
	return reasons
}

// upgradeSeen returns the badge of the upgraded cluster, if the markers show that this sidecar has missed an upgrade. A
// process that t names shows it; another one only to a sidecar that has nobody else to ask (alone).
func upgradeSeen(t *topology.Topology, seen map[string]Status, alone bool) feed.Cluster {
	for _, c := range t.Caches {
		m, _ := topology.ParseMarker(seen[c.Name].marker) // one that cannot be read shows nothing
		if m.Cluster != "" && m.Server == c.Name && m.Epoch > t.Epoch && (alone || seen[c.Name].RunID == c.RunID) {
			return feed.Cluster{ID: m.Cluster, Format: topology.Format2}
		}
	}
	return feed.Cluster{}
}

// convicted returns those of the accused servers that are to go down, and those that are dead. That may cost their
// plain keys, so two things are made sure of: that the server is still failing, since votes are as old as gossip is
// slow; and that the votes are a majority also of the sidecars which the other servers see, since a sidecar that gossip
// does not reach would be a majority by itself.
func (r *CacheReconciler) confirmDown(ctx context.Context, t *topology.Topology, b *Tally, accused []string) (names, dead []string) {
	names, dead = r.Prober.stillFailing(ctx, t, accused)
	if len(names) == 0 {
		return nil, nil
	}
	sidecars, asked := r.Agreement.census(ctx, t, func(c *topology.Cache) bool { return c.State == topology.Active && !slices.Contains(names, c.Name) })
	if spared := b.withoutMajority(names, sidecars); len(spared) > 0 {
		if time.Since(r.lastWarned) >= warnInterval {
			r.lastWarned = time.Now()
			r.Log.Warn("most sidecars that gossip knows cannot use cache servers, but other cache servers see more sidecars: is this one cut off from gossip?",
				"servers", spared, "sidecars", sidecars, "votes_of", b.voters, "asked", asked)
		}
		names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(spared, name) })
	}
	return names, dead
}

// commit makes a change of the topology, if it is one. It reports whether it was made.
func (r *CacheReconciler) commit(ctx context.Context, p *pending, t *topology.Topology, what string, servers []string, change func() (*topology.Topology, error)) bool {
	next, err := change()
	if err == nil && next == t {
		return false
	}
	if err == nil {
		err = r.Feed.Commit(ctx, t, next)
	}
	switch {
	case err == nil:
		r.met.commits.WithLabelValues(what).Inc()
		r.Log.Info("the ring was changed: "+describe(what), "servers", servers, "epoch", next.Epoch)
		return true
	case errors.Is(err, catalog.ErrConflict) || ctx.Err() != nil:
	default:
		p.retry = retryAfter
		r.met.failed.Inc()
		r.Log.Warn("the ring could not be changed: "+describe(what), "servers", servers, "error", err)
	}
	return false
}

func describe(what string) string {
	switch what {
	case "down":
		return "most sidecars cannot use cache servers"
	case "return":
		return "cache servers that were down are well again and join anew"
	case "join":
		return "cache servers have joined"
	case "adopt":
		return "cache servers are back, or their data may be another, and count under a new generation"
	case "keep":
		return "cache servers keep their plain keys from now on"
	case "finish":
		return "what was handed over is done"
	case "overtake":
		return "cache servers knew of a later topology that no sidecar has: it is left behind, and what it may have left on them is counted"
	}
	return fmt.Sprintf("change %q", what)
}
