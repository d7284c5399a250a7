package rows

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/each"
	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/shard/origin"
)

// resolverTurns orders the sidecars for an overdue commit.
var resolverTurns = wait.Turns{Step: 250 * time.Millisecond, Limit: 2 * time.Second}

const (
	// forgetDelay is how long completed decisions are gathered, so that one statement deletes many.
	forgetDelay = 200 * time.Millisecond
	// mostForgotten bounds those of one shard. The rest become overdue, and are deleted then.
	mostForgotten = 1 << 16
)

// The values of the label outcome.
const (
	outcomeCommitted = "committed"
	outcomeAborted   = "aborted"
	outcomeUnknown   = "unknown"
)

// Resolver completes the two-phase commits whose coordinator has died or lost a shard (twophase.go, recovery.go), and
// deletes the decisions of this sidecar's own. Every sidecar runs one, and any one is enough. It asks a shard only
// after a poll of the view has found something overdue there.
type Resolver struct {
	backend *Backend
	deps    ResolverDeps
	metrics *resolverMetrics
	wakeup  wait.Trigger // signals that a shard has work

	mu     sync.Mutex // guards the following
	shards map[string]*resolverState
}

// ResolverDeps is what a Resolver needs beside its Backend.
type ResolverDeps struct {
	Flusher *Flusher
	Rank    func() int // this sidecar's position among the live ones, from 0
	Log     *slog.Logger
}

// resolverState is this sidecar's work on one shard. Resolving and deleting run apart, since the former may wait for
// another shard.
type resolverState struct {
	overdue, resolving bool
	inDoubt            bool // the last poll has found something overdue
	completed          []origin.Decision
	deleting           bool
	unresolved         *Unresolved
}

// Unresolved is an overdue commit that this sidecar has failed to complete.
type Unresolved struct {
	Shard string
	// Branch is the name of the oldest such prepared transaction, and Decider the shard that has its decision. Both are
	// empty if all branches are finished, and only cached rows are left to invalidate.
	Branch, Decider string
	Count           int // of such prepared transactions
	Err             error
}

type resolverMetrics struct {
	commits, resolved *prometheus.CounterVec // by outcome
}

// NewResolver returns a Resolver that the backend's fleet wakes. It does no I/O.
func NewResolver(b *Backend, deps ResolverDeps, reg prometheus.Registerer) *Resolver {
	byOutcome := func(name, help string, outcomes ...string) *prometheus.CounterVec {
		counters := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"outcome"})
		for _, outcome := range outcomes {
			counters.WithLabelValues(outcome) // export a 0, so that the first event shows as an increase
		}
		return counters
	}
	r := &Resolver{backend: b, deps: deps, wakeup: wait.NewTrigger(), shards: map[string]*resolverState{}}
	r.metrics = &resolverMetrics{
		commits: byOutcome("ringside_twophase_commits_total",
			"Two-phase commits coordinated here, by what the client was told: committed, aborted or unknown.",
			outcomeCommitted, outcomeAborted, outcomeUnknown),
		resolved: byOutcome("ringside_twophase_resolved_total",
			"Orphaned prepared transactions that this sidecar finished: committed or aborted.",
			outcomeCommitted, outcomeAborted),
	}
	reg.MustRegister(r.metrics.commits, r.metrics.resolved, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "ringside_twophase_unresolved",
		Help: "Orphaned prepared transactions that this sidecar cannot finish; others may count them too.",
	}, func() (n float64) {
		for _, u := range r.Unresolved() {
			n += float64(u.Count)
		}
		return n
	}))
	b.Fleet.OnOverdue(r.onOverdue)
	return r
}

// Unresolved returns what the last attempt has left on each shard, by name. It does no I/O.
func (r *Resolver) Unresolved() (list []Unresolved) {
	t := r.backend.current()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.shards)) {
		if u := r.shards[name].unresolved; u != nil && t.ShardIndex(name) >= 0 {
			list = append(list, *u)
		}
	}
	return list
}

// InDoubt reports whether the last poll of the named shard has found an overdue commit. It does no I/O.
func (r *Resolver) InDoubt(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shards[name] != nil && r.shards[name].inDoubt
}

// update changes the state of the named shard, and wakes Run if change says so. It does not block.
func (r *Resolver) update(name string, change func(*resolverState) (wake bool)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shards[name] == nil {
		r.shards[name] = &resolverState{}
	}
	if change(r.shards[name]) {
		r.wakeup.Wake()
	}
}

func (r *Resolver) onOverdue(name string, overdue bool) {
	r.update(name, func(s *resolverState) bool {
		s.inDoubt = overdue
		if s.overdue = overdue; !overdue {
			s.unresolved = nil
		}
		return overdue
	})
}

// forget has a decision deleted. All its branches are committed, and their rows invalidated.
func (r *Resolver) forget(d origin.Decision) {
	r.update(d.Branches[0].Shard, func(s *resolverState) bool {
		if len(s.completed) < mostForgotten {
			s.completed = append(s.completed, d)
		}
		return !s.deleting
	})
}

// Run works until ctx ends.
func (r *Resolver) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.wakeup:
		}
		r.mu.Lock()
		for name, s := range r.shards {
			if s.overdue && !s.resolving && r.backend.current() != nil && !failpoint.Without(failpoint.Resolver) {
				s.overdue, s.resolving = false, true
				workers.Go(func() { r.resolveShard(ctx, name) })
			}
			if len(s.completed) > 0 && !s.deleting {
				s.deleting = true
				workers.Go(func() { r.deleteCompleted(ctx, name) })
			}
		}
		r.mu.Unlock()
	}
}

// resolveShard makes one attempt. The next poll of the shard leads to another if anything is left.
func (r *Resolver) resolveShard(ctx context.Context, name string) {
	delay := resolverTurns.Delay(r.deps.Rank())
	left := r.finishOrphans(ctx, name, delay)
	if err := r.completeDecisions(ctx, name, delay); err != nil && left == nil {
		left = &Unresolved{Shard: name, Err: err}
	}
	r.update(name, func(s *resolverState) bool {
		if left != nil && s.unresolved == nil && !errors.Is(left.Err, context.Canceled) {
			r.deps.Log.Warn("a two-phase commit cannot be completed yet",
				"shard", name, "transaction", left.Branch, "error", left.Err)
		}
		s.resolving, s.unresolved = false, left
		return false
	})
}

func (r *Resolver) deleteCompleted(ctx context.Context, name string) {
	if wait.Sleep(ctx, forgetDelay) != nil {
		return
	}
	var completed []origin.Decision
	r.update(name, func(s *resolverState) bool {
		completed, s.completed = s.completed, nil
		return false
	})
	ids := each.Map(r.withoutPrepared(ctx, completed), func(d origin.Decision) string { return d.ID })
	if err := r.backend.Fleet.DeleteDecisions(ctx, name, ids); err != nil {
		r.deps.Log.Debug("decisions are left until they are overdue", "shard", name, "error", err)
	}
	r.update(name, func(s *resolverState) bool {
		s.deleting = false
		return len(s.completed) > 0
	})
}
