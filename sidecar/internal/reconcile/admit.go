package reconcile

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// This file is the CacheReconciler's admission loop. It admits the Redis processes that join, return or have restarted.

const (
	// admitTimeout bounds each of: marking servers, admitting them, and the trial of a hand-over.
	admitTimeout = 15 * time.Second
	// readmitInterval is the least time between two new generations of one server. A server in a restart loop, or an
	// address that leads to several servers, must not keep raising the epoch.
	readmitInterval = 3 * time.Second
)

// admissionState is what the admission loop remembers between passes, by server name.
type admissionState struct {
	adopted map[string]time.Time // when this sidecar last gave the server a new generation
	marked  map[string]string    // the run_id of the process that this sidecar last marked
}

// reconcileAdmission is one pass of the admission loop: it prepares servers and commits the topology that uses them.
func (r *CacheReconciler) reconcileAdmission(ctx context.Context, p *pending, state *admissionState) {
	t, tally, statuses := r.Topology.Current(), r.Agreement.Tally(p.now), r.Prober.Statuses()
	if t.Undecided() {
		r.bootstrapAgain(ctx, p, t, statuses)
		return
	}
	if !r.Agreement.stable(ctx, p.now) {
		return
	}
	r.markServers(ctx, t, statuses, state)
	// A sidecar that has rejected a process votes against it, and so has no rank. It retries on its own schedule.
	due := func(kind, name string) bool {
		return statuses[name].retry ||
			statuses[name].Rejection == "" && admitTurns.Reached(tally.rank(r.Name, name), p.dueFor(kind, []string{name}))
	}
	names := slices.DeleteFunc(oneNameEach(needNewGeneration(t, &tally, statuses), statuses), func(name string) bool {
		return p.now.Sub(state.adopted[name]) < readmitInterval || !due("adopt", name)
	})
	admitted := r.admitAll(ctx, p, t, names)
	readmit := func() (*topology.Topology, error) { return topology.Readmit(t, admitted) }
	if len(admitted) > 0 && r.commit(ctx, p, t, "adopt", slices.Sorted(maps.Keys(admitted)), readmit) {
		for name := range admitted {
			state.adopted[name] = time.Now()
		}
		return
	}
	// A planned change waits until the one before it is done: see topology.Join.
	if r.Topology.Current() == t {
		joining := oneNameEach(joinable(t, &tally, statuses), statuses)
		r.join(ctx, p, t, slices.DeleteFunc(joining, func(name string) bool {
			return t.MayJoin(&t.Caches[t.CacheIndex(name)]) != nil || !due("join", name)
		}))
	}
}

// bootstrapAgain tries to replace an undecided topology once a cache server answers.
func (r *CacheReconciler) bootstrapAgain(ctx context.Context, p *pending, t *topology.Topology, statuses map[string]Status) {
	names := namesOf(t, func(c *topology.Cache) bool {
		s := statuses[c.Name]
		return s.Usable && (s.Rejection == "" || s.retry)
	})
	if len(names) == 0 {
		return
	}
	decided, err := r.bootstrap(ctx, t)
	if decided {
		return
	}
	if p.retry = retryAfter; err == nil && AwaitsRing(t, statuses, r.Scope) {
		return
	}
	for _, name := range names {
		m, _ := topology.ParseMarker(statuses[name].marker) // an unreadable marker names no owner
		if reason := errors.Join(err, handover.Foreign(t.Identity(), name, m, nil)); reason != nil {
			r.reject(p, name, statuses[name].RunID, reason)
		}
	}
}

// bootstrap tries to make a first topology in place of t, which is undecided, and reports whether it could.
func (r *CacheReconciler) bootstrap(ctx context.Context, t *topology.Topology) (decided bool, err error) {
	next, err := r.Bootstrap(ctx)
	if err != nil || next.Undecided() {
		return false, err
	}
	if r.Topology.Current() == t { // otherwise a peer has sent the ring meanwhile
		r.Feed.Publish(next)
	}
	return true, nil
}

// AdmitMoved admits the process at a server's address, which the caller has just changed, and reports whether it could.
// The admission loop would wait for the probes, for its turn, and until gossip has withdrawn the votes against the
// former address. It still does the work if this fails, or if the server has to join. Any goroutine may call it.
func (r *CacheReconciler) AdmitMoved(ctx context.Context, name string) bool {
	for range feed.CommitTries {
		t, p := r.Topology.Current(), &pending{now: time.Now()}
		i := t.CacheIndex(name)
		if i < 0 || !t.InUse(&t.Caches[i]) {
			return false
		}
		admitted := r.admitAll(ctx, p, t, []string{name})
		if process, ok := admitted[name]; ok && process.RunID == t.Caches[i].RunID {
			r.restamp(ctx, t)
			return true
		}
		readmit := func() (*topology.Topology, error) { return topology.Readmit(t, admitted) }
		if committed := r.commit(ctx, p, t, "adopt", []string{name}, readmit); committed || r.Topology.Current() == t {
			return committed
		}
	}
	return false
}

// restamp gives the markers the digest of t's ring, after a change that no hand-over follows. Only a sidecar without a
// catalog and without a saved topology reads it.
func (r *CacheReconciler) restamp(ctx context.Context, t *topology.Topology) {
	ctx, cancel := context.WithTimeout(ctx, feed.Timeout)
	defer cancel()
	for _, c := range t.Caches {
		if c.Reachable() && r.Feed.Catalog() == nil {
			_ = r.Handover.Mark(ctx, c.Name) // the next change of the ring marks all servers again
		}
	}
}

// markServers ensures that the processes in use have the cluster's marker.
func (r *CacheReconciler) markServers(
	ctx context.Context, t *topology.Topology, statuses map[string]Status, state *admissionState,
) {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	for _, c := range t.Caches {
		s := statuses[c.Name]
		m, _ := topology.ParseMarker(s.marker) // the prober reports an unreadable marker
		current := m.Epoch > 0 && m.Cluster == t.ID() && m.Identity().Format >= t.Format()
		if !s.Usable || s.readOnly || s.RunID != c.RunID || current && state.marked[c.Name] == c.RunID {
			continue
		}
		if err := r.Handover.Mark(ctx, c.Name); err != nil {
			r.Log.Debug("a cache server is not marked", "server", c.Name, "error", err)
			continue
		}
		state.marked[c.Name] = c.RunID
	}
}

// join activates joining servers, provided that the hand-over to them passes its trial.
func (r *CacheReconciler) join(ctx context.Context, p *pending, t *topology.Topology, names []string) {
	ready := r.admitAll(ctx, p, t, names)
	next, err := topology.Join(t, ready)
	if err == nil && next != t && !t.Uncached() { // otherwise the sources are away, and their hand-overs wait
		trialCtx, cancel := context.WithTimeout(ctx, admitTimeout)
		err = r.Handover.Try(trialCtx, next, nil)
		cancel()
	}
	if _, stopped := errors.AsType[*handover.StopError](err); stopped {
		for name, process := range ready {
			r.reject(p, name, process.RunID, err)
		}
		return
	}
	r.commit(ctx, p, t, "join", slices.Sorted(maps.Keys(ready)), func() (*topology.Topology, error) { return next, err })
}

// admitAll prepares the named servers concurrently, and returns the processes that are ready for use.
func (r *CacheReconciler) admitAll(
	ctx context.Context, p *pending, t *topology.Topology, names []string,
) map[string]topology.Process {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	var mu sync.Mutex // guards ready and p
	ready := map[string]topology.Process{}
	each.Parallel(names, func(_ int, name string) {
		process, err := r.Handover.Admit(ctx, name, t.Epoch, handover.NoOrder)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			if ready[name] = process; len(t.Shards) == 0 {
				process.ReplID = "" // only copies of rows depend on it
				ready[name] = process
			}
		case handover.IsLasting(err):
			r.reject(p, name, process.RunID, err)
		case r.Topology.Current() == t:
			p.retry = retryAfter
			r.met.failed.Inc()
			r.Log.Warn("a cache server cannot be made ready", "server", name, "error", err)
		}
	})
	return ready
}

// reject makes this sidecar treat a server as failing for as long as the process runID is there and is not admitted.
func (r *CacheReconciler) reject(p *pending, server, runID string, reason error) {
	if r.Prober.reject(server, runID, reason.Error(), p.now) {
		r.met.failed.Inc()
		r.Log.Warn("a cache server is not used, and nothing on it is changed", "server", server, "because", reason)
	}
}
