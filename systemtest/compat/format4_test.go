package compat

import (
	"slices"
	"testing"

	"ringside/internal/rig"
)

// Guards P3 for what format 4 stores: keyed columns with their tokens, sealed results, and the record that later tables
// are cached. No sidecar follows the WAL, which would hide a token that a commit of the other build has left.
func TestBothBuildsServeKeyedAndSealedResults(t *testing.T) {
	rig.Soak(t)
	withSeals := slices.DeleteFunc(slices.Clone(releases), func(r release) bool { return r.format < 4 })
	forEachRelease(t, withSeals, func(t *testing.T, release, present *build) {
		c, old := newCluster(t, release, true, "invalidation: off", "verify_rate: 0")
		tables := c.cacheCounters(t, release, old)
		c.change(t, release, old, "table", "cache", "--all", "--follow")
		ofOld := startTraffic(t, old, tables)
		awaitKeyed(t, old, "scores")
		awaitKeyed(t, old, "tallies")

		current := c.add(t, present)
		ofCurrent := startTraffic(t, current, tables)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, old, current)
		for _, s := range []*rig.Sidecar{old, current} {
			awaitKeyed(t, s, "scores")
			awaitKeyed(t, s, "tallies")
		}
		awaitTraffic(t, "with both builds", ofOld, ofCurrent)
		ofOld.stop()
		ofCurrent.stop()
		if all, readable := c.storedResults(t); len(all) == 0 || len(readable) > 0 {
			t.Errorf("of %d entries, these are not sealed: %q", len(all), readable.without(nil))
		}

		// Only the present build is there to cache the new table, and the release then has to serve it.
		stop(t, old)
		later := newCachedResult(t, c)
		later.awaitHit(t, current)
		c.start(t, release, old)
		settle(t, old, current)
		newFormatCheck(t, release).check(t, old, current)
		later.awaitHit(t, old)
		later.write(t, current.DSN())
		later.awaitHit(t, old)
	})
}
