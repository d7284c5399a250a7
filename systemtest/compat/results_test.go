package compat

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/rig"
)

const resultHits = "ringside_sql_result_hits_total"

// cachedResult is a query of the home table notices, whose results a cluster of format 3 caches.
type cachedResult struct {
	rows    int
	variant int // a literal in the query, which changes its key and not its result
}

// newCachedResult creates the table. The caller has it cached.
func newCachedResult(t *testing.T, c *cluster) *cachedResult {
	t.Helper()
	for _, dsn := range c.shardDSNs {
		query(t, dsn, "create table public.notices (n int)")
	}
	return &cachedResult{}
}

// write changes the result, through a sidecar or on the home shard.
func (r *cachedResult) write(t *testing.T, dsn string) {
	t.Helper()
	query(t, dsn, "insert into public.notices values (1)")
	r.rows++
}

// read returns an error unless a sidecar gives the present result.
func (r *cachedResult) read(t *testing.T, s *rig.Sidecar) error {
	t.Helper()
	sql := fmt.Sprintf("select count(*)::text from notices where n + %d > 0", r.variant)
	if got := query(t, s.DSN(), sql); !slices.Equal(got, []string{fmt.Sprint(r.rows)}) {
		return fmt.Errorf("%s counts %q notices, want %d", s.Name, got, r.rows)
	}
	return nil
}

// awaitHit reads until the cache answers. Every answer must be right, the first one too.
func (r *cachedResult) awaitHit(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	before := s.Metric(resultHits)
	rig.Await(t, "a hit of "+s.Name, func() bool {
		rig.Must(t, r.read(t, s))
		return s.Metric(resultHits) > before
	})
}

// awaitShared waits until other answers from an entry that only filler can have stored. A key has the stamp of the
// catalogs, so the sidecars share none until both have noticed the upgrade of the schema.
func (r *cachedResult) awaitShared(t *testing.T, filler, other *rig.Sidecar) {
	t.Helper()
	rig.Await(t, other.Name+" uses a result that "+filler.Name+" has stored", func() bool {
		r.variant++
		r.awaitHit(t, filler)
		before := other.Metric(resultHits)
		rig.Must(t, r.read(t, other))
		shared := other.Metric(resultHits) > before
		r.awaitHit(t, other) // a statement that only misses would bypass the cache
		return shared
	})
}

// Guards P3 for cached results during a rolling upgrade, and that each build reads the entries of the other.
func TestBothBuildsShareCachedResults(t *testing.T) {
	withResults := slices.DeleteFunc(slices.Clone(releases), func(r release) bool { return r.format < 3 })
	forEachRelease(t, rig.Size(newest, withResults), func(t *testing.T, release, present *build) {
		c, old := newCluster(t, release, true)
		result := newCachedResult(t, c)
		c.change(t, release, old, "table", "cache", "notices")
		result.awaitHit(t, old)
		current := c.add(t, present)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, old, current)

		for _, pair := range [][2]*rig.Sidecar{{old, current}, {current, old}} {
			filler, other := pair[0], pair[1]
			result.awaitHit(t, other)
			result.write(t, filler.DSN())
			result.awaitHit(t, other)
			result.write(t, other.DSN())
			result.awaitHit(t, filler)
			result.awaitShared(t, filler, other)
		}

		// The release still reads the WAL, which the upgraded trigger writes.
		result.write(t, c.shardDSNs[0])
		rig.Eventually(t, func() error { return result.read(t, current) })
	})
}
