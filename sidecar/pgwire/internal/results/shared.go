package results

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/resultcache"
	"ringside/internal/schema"
	"ringside/sidecar/topology"
)

// snapshot is what the shards' system catalogs said at a time when the catalog token had known values. It is immutable.
type snapshot struct {
	// description holds the shards' system catalogs and what is derived from them for the cached tables. Successive
	// snapshots share it while nothing changes.
	*description
	// copies holds each cache server's value of the catalog token, the entry that DDL invalidates, from before the
	// system catalogs were read. A lookup may use the snapshot only if it finds the same value.
	copies catalogCopies
	// Freshness says when this copy of the system catalogs is due to be checked for changes, and when it expires.
	schema.Freshness
	// profiles holds the effective settings, such as the search path, of the combinations of role and settings in use.
	// Unlike the other fields it is filled as clients come, and successive snapshots may share it.
	profiles *profiles
	// seal protects stored results from being read or forged on a cache server. It is nil while the cluster's shared
	// data format is older than version 4, which stores results unprotected.
	seal *resultcache.Seal

	// checked is when the sidecar began to read, or to revalidate, this snapshot of the system catalogs. If its
	// periodic queries of the shards report a change after this time, the snapshot must be refreshed.
	checked time.Time
	// home is what the sidecar's periodic queries had reported of the home shard's catalogs, roles and configuration
	// when the snapshot was last checked.
	home schema.Polled

	// configurations maps the name of each shard that the snapshot covers to the server's configured values of the
	// settings that may change a query's answer.
	configurations map[string]configuration
}

// reconfigured reports whether watcher has seen one of the snapshot's shards restart or reload its configuration since
// s was made.
func (s *snapshot) reconfigured(watcher *schema.Watcher) bool {
	return slices.ContainsFunc(s.shards, func(shard string) bool {
		return s.configurations[shard].precedes(watcher.Polled(shard))
	})
}

// Catalogs derives the snapshots of all event loops from the system catalogs that the sidecar's watcher reads. It is
// safe for concurrent use.
type Catalogs struct {
	// watcher reads the shards' system catalogs, and knows from periodic queries of the shards when those change.
	watcher *schema.Watcher
	// checkers holds the checker that makes the snapshots of the system catalogs for each scope: the home shard alone,
	// or all shards. The index is the scope.
	checkers [scopes]checker
}

// Routing keeps the copy of the system catalogs by which statements are sent to shards. *schemas.Source implements it.
type Routing interface {
	// CatchUp returns once statements are routed by home, a snapshot of the home shard's system catalogs that the
	// watcher has given, or by a later one.
	CatchUp(ctx context.Context, home *schema.Snapshot) error
}

// NewCatalogs returns a Catalogs that reads through watcher, and never gets ahead of routing. It asks no shard before
// the first lookup.
func NewCatalogs(watcher *schema.Watcher, routing Routing) *Catalogs {
	return &Catalogs{watcher, [scopes]checker{
		{watcher: watcher, routing: routing, scope: homeShard},
		{watcher: watcher, routing: routing, scope: allShards},
	}}
}

// checker makes the snapshots of one scope, for all event loops.
type checker struct {
	// watcher reads the shards' system catalogs, and knows from periodic queries of the shards when those change.
	watcher *schema.Watcher
	// routing has the copy of the system catalogs by which statements are sent to shards. The checker brings that copy
	// up to date before it hands out new definitions.
	routing Routing
	// scope says which shards the snapshots of the system catalogs cover: the home shard alone, or all shards.
	scope scope

	// mu guards the fields below. It is held during a whole refresh of the snapshot of the system catalogs, so that
	// only one runs at a time.
	mu sync.Mutex
	// last is the most recent snapshot of the system catalogs, or nil before the first.
	last *snapshot
	// early limits how often the system catalogs are read ahead of schedule, so that frequent DDL does not burden the
	// shards.
	early schema.EarlyChecks
	// secret is the secret that protects stored results from being read or forged on a cache server, as last read from
	// the home shard.
	secret string
	// seal protects stored results from being read or forged on a cache server. It is made from secret, and is nil if
	// no secret has been read.
	seal *resultcache.Seal
	// secretVersion is the version of the home shard's row with the secret that protects stored results, as the
	// sidecar's periodic queries had reported it before that secret was read. While they report the same version, the
	// secret need not be read again.
	secretVersion string
}

// errTooOften means that a check was refused, because too many checks have come before they were due.
var errTooOften = errors.New(beingRead)

// check returns a snapshot of the system catalogs for t that is no older than fetched, the cache servers' values of the
// entry that DDL invalidates. It asks the shards unless those values and the sidecar's periodic queries confirm the
// last snapshot. refuted is a snapshot that must not be reused because a session has shown other definitions, or nil.
// The call blocks. If the catalogs have been read ahead of schedule too often, it keeps the last snapshot (see byPolls)
// or fails with errTooOften. If it finds a change that has passed no sidecar and may affect the results of any table,
// it also invalidates all cached results.
func (c *checker) check(
	ctx context.Context, fetched []catalogCopy, refuted *snapshot, t *topology.Topology, services Services,
) (*snapshot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last
	began := time.Now()
	var seen catalogCopies
	if last != nil {
		seen = last.copies
	}
	unchanged := len(each.Filter(fetched, seen.confirm))
	early := last != nil && !last.Due(began)
	// If the catalog token is unchanged, only direct DDL can have outdated last, and the polls report that.
	sameToken := last != nil && unchanged == len(fetched) && last.describes(t) && last != refuted
	home := c.watcher.Polled(t.Home())
	if sameToken {
		if next := c.byPolls(home, began, services); next != nil {
			c.last = next
			return next, nil
		}
	}
	if early && !c.early.Allowed(began) {
		return nil, errTooOften
	}
	d, configurations, err := c.describe(ctx, t, services)
	if err != nil {
		return nil, err
	}
	seal, err := c.readSeal(ctx, t, home)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	rest := schema.CheckEvery
	if early {
		c.early.Count(now, now.Sub(began))
	}
	if last != nil && last.description == d {
		rest = schema.RestAfter(now.Sub(began))
	}
	next := &snapshot{
		description: d, copies: seen.with(fetched, t), Freshness: schema.FreshnessOf(began, now, rest),
		profiles: &profiles{}, seal: seal, checked: began, home: home, configurations: configurations,
	}
	switch {
	case unchanged == 0:
	case !slices.Equal(last.versions, d.versions):
		// The change has passed no sidecar. The versions in the keys keep old results out of reach, but only until the
		// change is undone, so this sidecar invalidates the catalog token too.
		_ = services.EndCatalog(ctx) // If this fails, the other sidecars try too.
	case unchanged == len(fetched):
		next.profiles = last.profiles
	}
	c.last = next
	return next, nil
}

// byPolls returns the last snapshot of the system catalogs, or a renewed copy of it, if the watcher's periodic queries
// make it unnecessary to read the catalogs again. It also does so despite a change, until the snapshot is due, if the
// catalogs have been read early too often. Otherwise it returns nil. home is the latest report of the home shard.
func (c *checker) byPolls(home schema.Polled, now time.Time, services Services) *snapshot {
	last := c.last
	_, changed := c.watcher.ChangedSince(last.checked)
	if !changed && !last.Due(now) {
		return last
	}
	next := *last
	next.checked = now
	next.home = home
	freshness, confirmed := c.watcher.Confirm(last.shards, last.sources, now)
	sameSecret := last.seal == nil || home.Secret != "" && home.Secret == c.secretVersion
	switch {
	case confirmed && sameSecret && !last.reconfigured(c.watcher) && last.byStamps == services.hasOlderPeer():
		next.Freshness = freshness
	case last.Due(now) || c.early.Allowed(now):
		return nil
	default:
		// Direct DDL comes too often to read the catalogs each time. It may be no more than a job's TRUNCATE, so last
		// goes on serving until it is due.
	}
	return &next
}

// hasOlderPeer reports whether another sidecar computes the cache keys of results as release 0.3.0 does. It returns
// false if s.HasOlderPeer is nil.
func (s Services) hasOlderPeer() bool { return s.HasOlderPeer != nil && s.HasOlderPeer() }

// readSeal reads the cluster's secret from the home shard, and returns the seal made from it, which protects stored
// results from being read or forged. Reading it again lets all sidecars follow an operator's change of the secret. The
// seal is nil while the cluster's shared data format is older than version 4. home is the latest periodic report of the
// home shard, from which readSeal records the secret's row version.
func (c *checker) readSeal(ctx context.Context, t *topology.Topology, home schema.Polled) (*resultcache.Seal, error) {
	if t.Format() < enrolment.KeyedFormat {
		return nil, nil
	}
	secret, err := c.watcher.ResultSecret(ctx, t.Home())
	if err == nil && (c.seal == nil || secret != c.secret) {
		c.secret = secret
		c.seal, err = resultcache.NewSeal([]byte(secret), t.ID())
	}
	if err == nil {
		c.secretVersion = home.Secret
	}
	return c.seal, err
}

// describe brings the sidecar's copies of the system catalogs and server configurations up to date, for the home shard
// or for all shards, as c.scope says. It returns the description, which holds those catalogs and what is derived from
// them for the cached tables, and the configurations by shard name. If nothing has changed, the description is the one
// of c.last.
func (c *checker) describe(
	ctx context.Context, t *topology.Topology, services Services,
) (*description, map[string]configuration, error) {
	d := &description{scope: c.scope, format: t.Format(), since: t.Results().Since, shards: c.scope.shardsOf(t)}
	d.sources = make([]*schema.Snapshot, len(d.shards))
	read := make([]configuration, len(d.shards))
	var all errgroup.Group
	for i, shard := range d.shards {
		if c.last != nil {
			read[i] = c.last.configurations[shard]
		}
		all.Go(func() (err error) {
			if d.sources[i], err = c.watcher.RefreshWithResults(ctx, shard); err != nil {
				return err
			}
			read[i], err = read[i].refreshed(ctx, c.watcher, shard, d.sources[i])
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, nil, err
	}
	configurations := map[string]configuration{}
	for i, shard := range d.shards {
		configurations[shard] = read[i]
		d.configured = append(d.configured, read[i].version(read[0]))
	}
	d.byStamps = services.hasOlderPeer()
	if last := c.last; last != nil && last.describes(t) && last.hasInputsOf(d) {
		return last.description, configurations, nil
	}
	// With several shards, routing must know these definitions before any lookup does. Otherwise:
	//
	//  1. Direct DDL makes a table sharded. The checker reads that, and routing has not yet.
	//  2. A query of the table misses, and runs on the home shard alone.
	//  3. Its answer is stored under the new definitions, and is served until the table is written.
	if len(t.Shards) > 1 {
		if err := c.routing.CatchUp(ctx, d.sources[0]); err != nil {
			return nil, nil, err
		}
	}
	if c.last != nil {
		d.serial = c.last.serial + 1
	}
	d.derive(t, services.Usage)
	return d, configurations, nil
}
