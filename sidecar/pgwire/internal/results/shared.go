package results

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/resultcache"
	"ringside/internal/schema"
	"ringside/internal/sql/cacheable"
	"ringside/internal/tabletoken"
	"ringside/sidecar/topology"
)

// snapshot is what the shards' catalogs said after the token of the catalogs had a certain value. It is immutable.
type snapshot struct {
	*description
	token []byte
	schema.Freshness
	profiles *profiles
}

// description is the part of a snapshot that lasts for as long as the catalogs and the enrolment do.
type description struct {
	since    uint64             // topology.Results.Since
	shards   []string           // the home shard first
	sources  []*schema.Snapshot // by shard
	versions []string           // likewise; see pgcatalog.ResultFacts
	defaults []string           // likewise
	schema   *cacheable.Schema
	// byStamps gives results the keys that 0360664 does, which any change of the catalogs replaces. Both builds then
	// share their entries during an upgrade.
	byStamps bool

	catalog resultcache.Token
	tables  []table // in the order of the topology's records
}

// table is an enrolled table.
type table struct {
	token resultcache.Token
	usage *tabletoken.Counter
}

// describes reports whether d is of the enrolment and the shards of t.
func (d *description) describes(t *topology.Topology) bool {
	return d.since == t.Results().Since && len(d.shards) == len(t.Shards) && d.shards[0] == t.Home() &&
		!slices.ContainsFunc(t.Shards, func(s topology.Shard) bool { return !slices.Contains(d.shards, s.Name) })
}

// Catalogs derives the snapshots of all event loops from those of the sidecar's watcher. It is safe for concurrent use.
type Catalogs struct {
	Watcher *schema.Watcher

	mu    sync.Mutex // held during a check
	last  *snapshot
	early schema.EarlyChecks
}

var errTooOften = errors.New(beingRead)

// after returns a snapshot for t that was read after the token of the catalogs had a value.
func (c *Catalogs) after(ctx context.Context, token []byte, t *topology.Topology, services Services) (*snapshot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last, began := c.last, time.Now()
	sameToken := last != nil && bytes.Equal(last.token, token)
	early := last != nil && !last.Due(began)
	switch {
	case early && sameToken && last.describes(t):
		return last, nil
	case early && !c.early.Allowed(began):
		return nil, errTooOften
	}
	d, err := c.describe(ctx, t, services)
	if err != nil {
		return nil, err
	}
	now, rest := time.Now(), schema.CheckEvery
	if early {
		c.early.Count(now, now.Sub(began))
	}
	if last != nil && last.description == d {
		rest = schema.RestAfter(now.Sub(began))
	}
	next := &snapshot{description: d, token: token, Freshness: schema.FreshnessOf(began, now, rest), profiles: &profiles{}}
	switch {
	case !sameToken:
	case slices.Equal(last.versions, d.versions):
		next.profiles = last.profiles
	default:
		// The change has passed no sidecar. The versions in the keys keep old results out of reach, but only until the
		// change is undone, so the token is ended too.
		_ = services.EndCatalog(ctx) // the other sidecars try too
	}
	c.last = next
	return next, nil
}

// describe returns the last description if the catalogs and the enrolment are still as it says.
func (c *Catalogs) describe(ctx context.Context, t *topology.Topology, services Services) (*description, error) {
	d := &description{since: t.Results().Since, shards: []string{t.Home()}, sources: make([]*schema.Snapshot, len(t.Shards))}
	for _, sh := range t.Shards {
		if sh.Name != t.Home() {
			d.shards = append(d.shards, sh.Name)
		}
	}
	var all errgroup.Group
	for i, shard := range d.shards {
		all.Go(func() (err error) {
			d.sources[i], err = c.Watcher.RefreshWithResults(ctx, shard)
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	d.byStamps = services.HasOlderPeer != nil && services.HasOlderPeer()
	if last := c.last; last != nil && last.describes(t) && last.byStamps == d.byStamps && slices.Equal(last.sources, d.sources) {
		return last.description, nil
	}
	var catalogs []*cacheable.Catalog
	for _, source := range d.sources {
		catalogs = append(catalogs, cacheable.CatalogOf(source.Snapshot))
		version := source.Results.Version
		if d.byStamps {
			version = source.Stamp
		}
		d.versions = append(d.versions, version)
		d.defaults = append(d.defaults, source.Results.Defaults)
	}
	d.schema = cacheable.NewSchema(catalogs[0], catalogs[1:], d.enrol(t, services.Usage))
	return d, nil
}

// enrol gives d the tokens of t's records, and returns those as package cacheable wants them.
func (d *description) enrol(t *topology.Topology, usage *tabletoken.Usage) (enrolled []cacheable.Enrolled) {
	d.catalog = resultcache.Token{Key: tabletoken.Catalog.Key(), Near: t.Token(tabletoken.Catalog).NearReads}
	for _, record := range t.Results().Tables {
		id := tabletoken.Of(record.Name)
		e := cacheable.Enrolled{Name: record.Name, Token: string(id)}
		switch record.State {
		case topology.CacheOn:
		case topology.CacheLeaving:
			e.Obstacle = "is being taken out of the cache"
		default:
			e.Obstacle = "is paused, since it was written more than read"
		}
		enrolled = append(enrolled, e)
		d.tables = append(d.tables, table{resultcache.Token{Key: id.Key(), Near: record.NearReads}, usage.Of(id)})
	}
	return enrolled
}
