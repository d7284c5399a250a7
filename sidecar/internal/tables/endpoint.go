package tables

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// supplyPause is the time between two rounds of the first of the sidecars. Each later one waits four times as
	// long, up to longestSupplyPause, so that a large fleet asks the shards hardly more often than a small one.
	supplyPause        = time.Second
	longestSupplyPause = 30 * time.Second
	// supplyStagger is how much later than the sidecar before it a sidecar looks at a new topology.
	supplyStagger = 100 * time.Millisecond
	// awaitedRoundLimit bounds a round that the start or a reload waits for. Any other takes as long as its readings of
	// the system catalogs need, and then supplyLimit for the changes of each shard.
	awaitedRoundLimit = 5 * time.Second
	supplyLimit       = time.Minute
	// recheckAfter bounds how late a need shows that the stamp lacks, such as a revoked function. recheckRefusedAfter
	// does so for the fix of an operator.
	recheckAfter        = 5 * time.Minute
	recheckRefusedAfter = 3 * time.Second
	// warnAfter is the number of failures in a row that earns a warning. A table in use explains the first ones.
	warnAfter = 5
)

// SupplierDeps is what a Supplier works with.
type SupplierDeps struct {
	Topology  *topology.Holder
	Changed   func() <-chan struct{} // closed at the next topology
	Keyspaces *keyspace.Set
	Users     func() []string // of the endpoint; nil if there is none
	Rank      func() int      // this sidecar's position among the live ones, from 0
	// Stamp is schema.Watcher.SetUpStamp.
	Stamp func(ctx context.Context, shard string) (string, error)
	// Needs and Supply are origin.Fleet.EndpointNeeds and mover.Mover.Supply.
	Needs  func(ctx context.Context, shard string, users []string, of []*keyspace.Keyspace) ([]origin.EndpointNeed, error)
	Supply func(ctx context.Context, shard string, needs []origin.EndpointNeed) []error
	// TokenNeeds is origin.Fleet.TokenNeeds.
	TokenNeeds func(ctx context.Context, shard string, tables []string, epoch uint64) ([]origin.EndpointNeed, error)
	// CascadeNeeds is origin.Fleet.CascadeNeeds.
	CascadeNeeds func(ctx context.Context, shard string, predict bool) ([]origin.EndpointNeed, error)
	// UniqueNeeds is unique.Cluster.Needs. It may be nil.
	UniqueNeeds func(ctx context.Context, t *topology.Topology, shard string) ([]origin.EndpointNeed, error)
	Log         *slog.Logger
}

// Supplier keeps on every shard what the SQL endpoint needs there: triggers, and the right of its users to call
// ringside's checks. Without that endpoint it keeps only the triggers that report the cascades of row writes.
// Only the first wait.Pollers sidecars look for what has been lost since. Safe for concurrent use.
type Supplier struct {
	SupplierDeps
	working  chan struct{}        // holds a value during a round
	shards   map[string]*supplied // by name; guarded by working
	reloaded atomic.Bool          // the users or the keyspaces may have changed since the last round
	retries  atomic.Bool          // the last round has left something to try again
}

// supplied is what a Supplier knows of one shard.
type supplied struct {
	failed failures
	// The shard had nothing to be added at this stamp and epoch. While both stay, it is not asked before recheck.
	stamp   string
	epoch   uint64
	recheck time.Time
}

// NewSupplier does no I/O.
func NewSupplier(deps SupplierDeps) *Supplier {
	return &Supplier{SupplierDeps: deps, working: make(chan struct{}, 1)}
}

// Now makes a round at once, so that the endpoint's next statement finds everything whose locks were free.
func (s *Supplier) Now(ctx context.Context) {
	s.reloaded.Store(true)
	ctx, cancel := context.WithTimeout(ctx, awaitedRoundLimit)
	defer cancel()
	s.round(ctx)
}

// Run works until ctx ends.
func (s *Supplier) Run(ctx context.Context) error {
	changed := s.Changed()
	if s.Users == nil { // the start has not waited for a round
		s.round(ctx)
	}
	for {
		rank := s.Rank()
		pause := wait.Turns{First: supplyPause, Factor: 4, Limit: longestSupplyPause}.Delay(rank)
		if s.Users == nil && !s.retries.Load() {
			pause = longestSupplyPause // a cascade that meets no trigger flushes, and the new topology ends the pause
		}
		if feed.Await(ctx, changed, wait.Period(pause)) {
			wait.Turns{Step: supplyStagger, Limit: longestSupplyPause}.Wait(ctx, rank)
		}
		if ctx.Err() != nil {
			return nil
		}
		changed = s.Changed()
		s.round(ctx)
	}
}

func (s *Supplier) round(ctx context.Context) {
	select {
	case s.working <- struct{}{}:
		defer func() { <-s.working }()
	case <-ctx.Done():
		return
	}
	t := s.Topology.Current()
	if t == nil {
		return
	}
	s.retries.Store(false)
	reloaded := s.reloaded.Swap(false)
	leftToOthers := s.Rank() >= wait.Pollers
	next := map[string]*supplied{}
	var shards sync.WaitGroup
	for _, sh := range t.Shards {
		known := cmp.Or(s.shards[sh.Name], &supplied{failed: failures{}})
		if reloaded {
			known.recheck = time.Time{}
		}
		next[sh.Name] = known
		if leftToOthers && !s.hasOwnWork(t, known) {
			continue
		}
		shards.Go(func() { s.supplyShard(ctx, t, sh.Name, known) })
	}
	shards.Wait()
	s.shards = next
}

// hasOwnWork reports whether a shard may need what the first sidecars do not know of: grants for this one's users, or
// triggers for the cascades that its writes have met, each of which has caused an epoch.
func (s *Supplier) hasOwnWork(t *topology.Topology, known *supplied) bool {
	followsCascades := s.Users == nil || t.Format() < topology.Format2
	return known.recheck.IsZero() || followsCascades && t.Epoch != known.epoch
}

func (s *Supplier) needs(ctx context.Context, t *topology.Topology, name string) ([]origin.EndpointNeed, error) {
	needs, err := s.rowNeeds(ctx, t, name)
	if err == nil && s.UniqueNeeds != nil {
		var first []origin.EndpointNeed // writes wait for these
		first, err = s.UniqueNeeds(ctx, t, name)
		needs = append(first, needs...)
	}
	if err != nil || t.Results().Since == 0 { // no table was ever cached
		return needs, err
	}
	var cached []string
	for _, table := range t.Results().Tables {
		switch arguments := tabletoken.Of(table.Name).TriggerArguments(table.Reported); {
		case !table.HasTrigger():
		case arguments == "":
			cached = append(cached, table.Name)
		default:
			cached = append(cached, table.Name+"\x00"+arguments)
		}
	}
	more, err := s.TokenNeeds(ctx, name, cached, t.Epoch)
	return append(needs, more...), err
}

func (s *Supplier) rowNeeds(ctx context.Context, t *topology.Topology, name string) ([]origin.EndpointNeed, error) {
	switch {
	case t.Format() < topology.Format2:
		// A released sidecar would take the triggers for the application's, and refuse to drive a move. So a table gets
		// them only after a cascade has shown that the alternative is a flush for each such write.
		return s.CascadeNeeds(ctx, name, false)
	case s.Users == nil:
		return s.CascadeNeeds(ctx, name, true)
	}
	return s.Needs(ctx, name, s.Users(), s.Keyspaces.Keyspaces())
}

func (s *Supplier) supplyShard(ctx context.Context, t *topology.Topology, name string, known *supplied) {
	const listing = "" // the key in failed of the question itself
	stamp, err := s.Stamp(ctx, name)
	unchanged := err == nil && stamp == known.stamp && t.Epoch == known.epoch
	if unchanged && time.Now().Before(known.recheck) {
		return
	}
	needs, err := s.needs(ctx, t, name)
	failed := known.failed
	*known = supplied{failed: failed, stamp: stamp, epoch: t.Epoch}
	switch {
	case slices.ContainsFunc(needs, func(n origin.EndpointNeed) bool { return n.Cure == "" }):
		s.retries.Store(true)
	case err != nil:
	case len(needs) > 0:
		known.recheck = time.Now().Add(recheckRefusedAfter)
	default:
		known.recheck = time.Now().Add(recheckAfter)
	}
	if err != nil {
		_, down := errors.AsType[*shard.DownError](err)
		if !down && failed.add(listing, time.Now()) == warnAfter {
			s.Log.Warn("cannot set up a shard for the SQL port", "shard", name, "error", err)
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
			s.Log.Warn("the sidecar's role may not create a database object for the SQL port", "shard", name,
				"needs", need.What, "meanwhile", need.Without, "cure", need.Cure)
		}
	}
	if len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, supplyLimit)
	defer cancel()
	for i, err := range s.Supply(ctx, name, due) {
		switch need := due[i]; {
		case err == nil:
			// If it is listed again all the same, the pause keeps the table from being locked every second.
			failed.add(need.What, time.Now())
			s.Log.Info("created a database object for the SQL port", "shard", name, "what", need.What)
		case failed.add(need.What, time.Now()) == warnAfter:
			s.Log.Warn("a database object for the SQL port has not been created yet", "shard", name,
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
