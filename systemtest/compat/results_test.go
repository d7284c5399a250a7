package compat

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/rig"
)

const resultHits = "ringside_sql_result_hits_total"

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
	const sql = "select count(*)::text from notices"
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

// Guards P3 for the tables that a release has cached: the present build goes on caching them, and both a write through
// it and a direct one end their results.
func TestThePresentBuildCachesTheTablesOfARelease(t *testing.T) {
	withResults := slices.DeleteFunc(slices.Clone(releases), func(r release) bool { return r.format < 3 })
	forEachRelease(t, rig.Size(newest, withResults), func(t *testing.T, release, present *build) {
		c, s := newCluster(t, release, true)
		result := newCachedResult(t, c)
		c.change(t, release, s, "table", "cache", "notices")
		result.awaitHit(t, s)
		stop(t, s)
		c.start(t, present, s)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, s)

		result.awaitHit(t, s)
		result.write(t, s.DSN())
		result.awaitHit(t, s)
		result.write(t, c.shardDSNs[0])
		rig.Eventually(t, func() error { return result.read(t, s) })
	})
}

// Guards P3 for what format 4 stores: keyed columns with their tokens, sealed results, and the record that later tables
// are cached. No sidecar follows the WAL, which would hide a token that a commit has left.
func TestThePresentBuildServesTheKeyedAndSealedResultsOfARelease(t *testing.T) {
	rig.Soak(t)
	withSeals := slices.DeleteFunc(slices.Clone(releases), func(r release) bool { return r.format < 4 })
	forEachRelease(t, withSeals, func(t *testing.T, release, present *build) {
		c, s := newCluster(t, release, true, "invalidation: off", "verify_rate: 0")
		tables := c.cacheCounters(t, release, s)
		c.change(t, release, s, "table", "cache", "--all", "--follow")
		serveKeyed := func(stage string) {
			load := startTraffic(t, s, tables)
			defer load.stop()
			awaitKeyed(t, s, "scores")
			awaitKeyed(t, s, "tallies")
			awaitTraffic(t, stage, load)
		}
		serveKeyed("in the release")
		stop(t, s)

		c.start(t, present, s)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, s)
		serveKeyed("in the present build")
		if all, readable := c.storedResults(t); len(all) == 0 || len(readable) > 0 {
			t.Errorf("of %d entries, these are not sealed: %q", len(all), readable.without(nil))
		}
		later := newCachedResult(t, c)
		later.awaitHit(t, s)
		later.write(t, s.DSN())
		later.awaitHit(t, s)
	})
}
