package tables

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// supplyPause is the time between two rounds of the first of the sidecars. Each later one waits that much longer,
	// up to longestSupplyPause, so that a large fleet asks the shards hardly more often than a small one.
	supplyPause        = time.Second
	longestSupplyPause = 30 * time.Second
	// supplyStagger is how much later than the sidecar before it a sidecar looks at a new topology.
	supplyStagger = 100 * time.Millisecond
	// awaitedRoundLimit bounds a round that the start or a reload waits for, and roundLimit any other.
	awaitedRoundLimit = 5 * time.Second
	roundLimit        = time.Minute
	// warnAfter is the number of failures in a row that earns a warning. A table in use explains the first ones.
	warnAfter = 5
)

// SupplierDeps is what a Supplier works with.
type SupplierDeps struct {
	Topology  *topology.Holder
	Changed   func() <-chan struct{} // closed at the next topology
	Keyspaces *keyspace.Set
	Users     func() []string // of the endpoint
	Rank      func() int      // this sidecar's position among the live ones, from 0
	// Needs and Supply are origin.Fleet.EndpointNeeds and mover.Mover.Supply.
	Needs  func(ctx context.Context, shard string, users []string, of []*keyspace.Keyspace) ([]origin.EndpointNeed, error)
	Supply func(ctx context.Context, shard string, needs []origin.EndpointNeed) []error
	Log    *slog.Logger
}

// Supplier keeps on every shard what the SQL endpoint needs there: triggers, and the right of its users to call
// ringside's checks. Only a sidecar with that endpoint runs one. Safe for concurrent use.
type Supplier struct {
	SupplierDeps
	working  chan struct{}       // holds a value during a round
	failures map[string]failures // by shard; guarded by working
}

// NewSupplier does no I/O.
func NewSupplier(deps SupplierDeps) *Supplier {
	return &Supplier{SupplierDeps: deps, working: make(chan struct{}, 1)}
}

// Now makes a round at once, so that the endpoint's next statement finds everything whose locks were free.
func (s *Supplier) Now(ctx context.Context) { s.round(ctx, awaitedRoundLimit) }

// Run works until ctx ends.
func (s *Supplier) Run(ctx context.Context) error {
	for changed := s.Changed(); ; {
		rank := time.Duration(s.Rank())
		if feed.Await(ctx, changed, min((1+rank)*supplyPause, longestSupplyPause)) {
			feed.Await(ctx, nil, min(rank*supplyStagger, longestSupplyPause))
		}
		if ctx.Err() != nil {
			return nil
		}
		changed = s.Changed()
		s.round(ctx, roundLimit)
	}
}

func (s *Supplier) round(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case s.working <- struct{}{}:
		defer func() { <-s.working }()
	case <-ctx.Done():
		return
	}
	t := s.Topology.Current()
	if t == nil || t.Format() < topology.Format2 {
		return // in format 1 a released sidecar may drive a move, and would take the triggers for the application's
	}
	next := map[string]failures{}
	var shards sync.WaitGroup
	for _, sh := range t.Shards {
		failed := s.failures[sh.Name]
		if failed == nil {
			failed = failures{}
		}
		next[sh.Name] = failed
		shards.Go(func() { s.supplyShard(ctx, sh.Name, failed) })
	}
	shards.Wait()
	s.failures = next
}

func (s *Supplier) supplyShard(ctx context.Context, name string, failed failures) {
	const listing = "" // the key in failed of the question itself
	needs, err := s.Needs(ctx, name, s.Users(), s.Keyspaces.Keyspaces())
	if err != nil {
		_, down := errors.AsType[*shard.DownError](err)
		if !down && failed.add(listing, time.Now()) == warnAfter {
			s.Log.Warn("a shard cannot be set up for the SQL endpoint", "shard", name, "error", err)
		}
		return
	}
	maps.DeleteFunc(failed, func(what string, _ failure) bool {
		return !slices.ContainsFunc(needs, func(n origin.EndpointNeed) bool { return n.What == what })
	})
	var due []origin.EndpointNeed
	for _, need := range needs {
		f := failed[need.What]
		switch {
		case need.Cure == "" && !time.Now().Before(f.next):
			due = append(due, need)
		case need.Cure != "" && !f.refused:
			failed[need.What] = failure{refused: true}
			s.Log.Warn("the sidecar's role may not add what the SQL endpoint needs", "shard", name,
				"needs", need.What, "meanwhile", need.Without, "cure", need.Cure)
		}
	}
	if len(due) == 0 {
		return
	}
	for i, err := range s.Supply(ctx, name, due) {
		switch need := due[i]; {
		case err == nil:
			// If it is listed again all the same, the pause keeps the table from being locked every second.
			failed.add(need.What, time.Now())
			s.Log.Info("added for the SQL endpoint", "shard", name, "what", need.What)
		case failed.add(need.What, time.Now()) == warnAfter:
			s.Log.Warn("what the SQL endpoint needs has not been added yet", "shard", name,
				"needs", need.What, "meanwhile", need.Without, "error", err)
		}
	}
}

// failures are the needs of one shard that have outlasted an attempt, by origin.EndpointNeed.What.
type failures map[string]failure

type failure struct {
	count   int       // of attempts in a row
	next    time.Time // no attempt before
	refused bool      // the role may not, and a warning has said so
}

// add notes an attempt, and returns how many there have been. Each opens a session, so they become rarer.
func (f failures) add(what string, now time.Time) int {
	count := f[what].count + 1
	f[what] = failure{count: count, next: now.Add(min(time.Duration(count-1)*supplyPause, longestSupplyPause/3))}
	return count
}
