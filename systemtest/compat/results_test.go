package compat

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/rig"
)

// cachedResult is a query of the home table notices, whose results a cluster of format 3 caches.
type cachedResult struct{ rows int }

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
	if got := query(t, s.DSN(), "select count(*)::text from notices"); !slices.Equal(got, []string{fmt.Sprint(r.rows)}) {
		return fmt.Errorf("%s counts %q notices, want %d", s.Name, got, r.rows)
	}
	return nil
}

// awaitHit reads until the cache answers. Every answer must be right, the first one too.
func (r *cachedResult) awaitHit(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	const hits = "ringside_sql_result_hits_total"
	before := s.Metric(hits)
	rig.Await(t, "a hit of "+s.Name, func() bool {
		rig.Must(t, r.read(t, s))
		return s.Metric(hits) > before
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
			const stored = "ringside_sql_result_stored_bytes_total"
			before := other.Metric(stored)
			result.awaitHit(t, other)
			if other.Metric(stored) != before {
				t.Errorf("%s does not use the result that %s has stored", other.Name, filler.Name)
			}
		}

		// The release still reads the WAL, which the upgraded trigger writes.
		result.write(t, c.shardDSNs[0])
		rig.Eventually(t, func() error { return result.read(t, current) })
	})
}
