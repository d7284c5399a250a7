package databases

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/singleflight"

	"ringside/internal/finding"
	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// placeTimeout bounds one attempt. Without a catalog it covers the time that gossip takes to drop a dead sidecar.
	placeTimeout = 10 * time.Second
	// warnInterval is how often Run looks at the servers of whole databases while nothing changes.
	warnInterval = time.Minute
)

// Feed commits topologies. *feed.Feed implements it.
type Feed interface {
	Catalog() *feed.Catalog
	Changed() <-chan struct{}
	Refresh(ctx context.Context)
	Commit(ctx context.Context, from, next *topology.Topology) error
}

// Placer gives databases their first server. Set the exported fields before use. Safe for concurrent use.
type Placer struct {
	Topology *topology.Holder
	Feed     Feed
	Surveyor Surveyor
	// Unanimous reports whether all sidecars are known and have this sidecar's topology.
	Unanimous func() bool
	Log       *slog.Logger

	flights singleflight.Group // by database
}

// Place gives database n a server unless it has one, and returns when this sidecar's topology says so. Database 0
// needs none. A *topology.Refusal needs an operator; after any other error the caller may try again.
//
// Concurrent calls for one database share one attempt, which ends with the context of the first.
func (p *Placer) Place(ctx context.Context, n int) error {
	_, err, _ := p.flights.Do(strconv.Itoa(n), func() (any, error) { return nil, p.PlaceFor(ctx, n, "") })
	return err
}

// PlaceFor is Place for an operator who wants the database on target. It is placed there unless its keys are on one
// other server: then it is placed on that one, and the caller moves it.
func (p *Placer) PlaceFor(ctx context.Context, n int, target string) (err error) {
	for range feed.CommitTries {
		before, deadline := p.Topology.Current(), time.Now().Add(placeTimeout)
		err = p.placeBy(ctx, deadline, n, target)
		// Each commit of a rival makes this sidecar survey the servers anew. Time that went into that is no failure.
		if err == nil || ctx.Err() != nil || time.Now().Before(deadline) || p.Topology.Current() == before {
			break
		}
	}
	return err
}

// placeBy is one attempt of PlaceFor.
func (p *Placer) placeBy(ctx context.Context, deadline time.Time, n int, target string) error {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		t := p.Topology.Current()
		if needed, err := needsServer(t, n, target); !needed {
			return err
		}
		if p.Feed.Refresh(ctx); p.Topology.Current() != t {
			continue
		}
		if err := p.advance(ctx, t, n, target); err != nil && !errors.Is(err, catalog.ErrConflict) {
			return err
		}
		if ctx.Err() != nil && p.Topology.Current().DatabaseOf(n) == ring.None {
			return fmt.Errorf("database %d has no server yet: %w", n, ctx.Err())
		}
	}
}

// needsServer reports whether database n is to be placed. If it is not, the error says what is wrong with the request.
func needsServer(t *topology.Topology, n int, target string) (bool, error) {
	switch {
	case n < 0 || n >= topology.Databases:
		return false, topology.Refusef("there is no database %d: the numbers are 0 to %d", n, topology.Databases-1)
	case n == 0 || t.DatabaseOf(n) != ring.None:
		return false, nil
	case t.Format() == topology.Format1:
		return false, topology.Refusef("database %d needs cluster format 2: run `ringside cluster upgrade` first", n)
	case target != "" && t.CacheIndex(target) < 0:
		return false, &topology.Refusal{Unknown: true, Reason: "there is no cache server " + target}
	}
	return true, nil
}

// advance commits the next step towards a server for database n. With a catalog that is the placement. Without one it
// is a proposal first, and the placement once all sidecars have that. A placement alone could lose writes:
//
//  1. Sidecar A finds the database empty and places it on c1. Its client sends a write.
//  2. Sidecar B's rival topology, in which c2 has joined, displaces A's. B finds the database empty and chooses c2.
//  3. The write reaches c1, where it is never read.
func (p *Placer) advance(ctx context.Context, t *topology.Topology, n int, target string) error {
	change, server := t.PlaceDatabase, t.ProposedFor(n)
	if t.CacheIndex(server) >= 0 {
		if agreed, err := feed.AwaitAgreed(ctx, p.Topology, p.Unanimous); agreed != t {
			return err
		}
	} else {
		var err error
		if server, err = p.Surveyor.Survey(ctx, t).Choose(t, n, target); err != nil {
			return err
		}
		if p.Feed.Catalog() == nil {
			change = t.ProposeDatabase
		}
	}
	next, err := change(n, server)
	if err == nil {
		err = p.Feed.Commit(ctx, t, next)
	}
	if refusal, ok := errors.AsType[*topology.Refusal](err); ok {
		return errors.New(refusal.Reason) // it passes: the server is away, or this sidecar is behind
	}
	if err == nil && next.DatabaseOf(n) != ring.None {
		p.Log.Info("assigned a Redis database to a cache server", "database", n, "server", server, "epoch", next.Epoch)
	}
	return err
}

// Run logs each of Survey.Problems when it appears, until ctx ends. It asks no server while no database is whole.
func (p *Placer) Run(ctx context.Context) error {
	var surveyed *topology.Topology
	var due time.Time
	var logged []finding.Finding
	for ctx.Err() == nil {
		changed := p.Feed.Changed()
		if t := p.Topology.Current(); t != surveyed || !time.Now().Before(due) {
			surveyed, due = t, time.Now().Add(warnInterval)
			logged = p.warn(ctx, t, logged)
		}
		feed.Await(ctx, changed, time.Until(due))
	}
	return nil
}

// warn logs the problems that are not in logged, and returns all.
func (p *Placer) warn(ctx context.Context, t *topology.Topology, logged []finding.Finding) []finding.Finding {
	if !slices.ContainsFunc(t.Caches, func(c topology.Cache) bool { return len(t.DatabasesOn(c.Name)) > 0 }) {
		return nil
	}
	problems := p.Surveyor.Survey(ctx, t).Problems(t)
	if p.Topology.Current() != t {
		return logged // a move may have begun, whose copies are no problem
	}
	for _, problem := range problems {
		if !slices.Contains(logged, problem) {
			p.Log.Warn("a whole database needs attention", "because", problem.String())
		}
	}
	return problems
}
