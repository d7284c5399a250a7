package reconcile

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// This file is the loop of the life cycle that takes processes in: those that join, return, or were restarted.

const (
	// prepareWithin bounds making servers ready, and the trial of a hand-over.
	admitTimeout = 15 * time.Second
	// adoptEvery bounds how often one server gets a new generation: a server that is restarted again and again, or an
	// address behind which several servers hide, must not drive the epoch.
	adoptEvery = 3 * time.Second
)

// intake is what that loop remembers, by the name of a server.
type admissionState struct {
	adopted map[string]time.Time
	marked  map[string]string // the run_id of the process
}

// prepare makes servers ready, and has them used.
func (r *CacheReconciler) reconcileAdmission(ctx context.Context, p *pending, in *admissionState) {
	t, b, seen := r.Topology.Current(), r.Agreement.Tally(p.now), r.Prober.Statuses()
	if t.Undecided() {
		r.bootstrapAgain(ctx, p, t, seen)
		return
	}
	if !r.Agreement.stable(ctx, p.now) {
		return
	}
	r.mark(ctx, t, seen, in)
	// A sidecar that has rejected a process votes against it, and so has no turn. It looks again by itself.
	due := func(what, name string) bool {
		return seen[name].retry || seen[name].Rejection == "" && myTurn(b.rank(r.Name, name), p.of(what, []string{name}), admitStagger)
	}
	names := slices.DeleteFunc(renewed(t, &b, seen), func(name string) bool { return p.now.Sub(in.adopted[name]) < adoptEvery || !due("adopt", name) })
	if met := r.admitAll(ctx, p, t, names); r.commit(ctx, p, t, "adopt", slices.Sorted(maps.Keys(met)), func() (*topology.Topology, error) { return topology.Readmit(t, met) }) {
		for name := range met {
			in.adopted[name] = time.Now()
		}
		return
	}
	// A planned change waits until the one before it is done: see topology.Join.
	if t.MayCarry() == nil && r.Topology.Current() == t {
		r.join(ctx, p, t, slices.DeleteFunc(joinable(t, &b, seen), func(name string) bool { return !due("join", name) }))
	}
}

// decide replaces an undecided topology when a cache server answers.
func (r *CacheReconciler) bootstrapAgain(ctx context.Context, p *pending, t *topology.Topology, seen map[string]Status) {
	names := namesOf(t, func(c *topology.Cache) bool {
		s := seen[c.Name]
		return s.Usable && (s.Rejection == "" || s.retry)
	})
	if len(names) == 0 {
		return
	}
	next, err := r.Bootstrap(ctx)
	if err == nil && !next.Undecided() {
		if r.Topology.Current() == t { // else a peer has told the ring meanwhile
			r.Feed.Publish(next)
		}
		return
	}
	if p.retry = retryAfter; err == nil && AwaitsRing(t, seen, r.Scope) {
		return
	}
	for _, name := range names {
		m, _ := topology.ParseMarker(seen[name].marker) // one that cannot be read shows no owner
		if why := errors.Join(err, handover.Foreign(t.Identity(), name, m, nil)); why != nil {
			r.reject(p, name, seen[name].RunID, why)
		}
	}
}

// mark sees to it that the processes in use carry the cluster's marker.
func (r *CacheReconciler) mark(ctx context.Context, t *topology.Topology, seen map[string]Status, in *admissionState) {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	for _, c := range t.Caches {
		s := seen[c.Name]
		m, _ := topology.ParseMarker(s.marker) // one that cannot be read is an objection
		if !s.Usable || s.RunID != c.RunID || m.Epoch > 0 && m.Cluster == t.ID() && in.marked[c.Name] == c.RunID {
			continue
		}
		if err := r.Handover.Mark(ctx, c.Name); err != nil {
			r.Log.Debug("a cache server is not marked", "server", c.Name, "error", err)
			continue
		}
		in.marked[c.Name] = c.RunID
	}
}

// join lets servers join if the hand-over to them passes its trial.
func (r *CacheReconciler) join(ctx context.Context, p *pending, t *topology.Topology, names []string) {
	ready := r.admitAll(ctx, p, t, names)
	next, err := topology.Join(t, ready)
	if err == nil && next != t {
		trying, cancel := context.WithTimeout(ctx, admitTimeout)
		err = r.Handover.Try(trying, next, nil)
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

// admitAll makes servers ready, all at the same time, and returns those that are.
func (r *CacheReconciler) admitAll(ctx context.Context, p *pending, t *topology.Topology, names []string) map[string]topology.Process {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	var mu sync.Mutex // guards ready and p
	ready := map[string]topology.Process{}
	var wg sync.WaitGroup
	for _, name := range names {
		wg.Go(func() {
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
	}
	wg.Wait()
	return ready
}

// reject makes a server fail on this sidecar for as long as that process is there and is not taken in.
func (r *CacheReconciler) reject(p *pending, server, runID string, why error) {
	if r.Prober.reject(server, runID, why.Error(), p.now) {
		r.met.failed.Inc()
		r.Log.Warn("a cache server is not used, and nothing on it is changed", "server", server, "because", why)
	}
}
