package compat

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Guards that all sidecars can be stopped and started in the present build. It serves what the release has left in the
// catalog, the shards, the cache servers and data_dir, and can change that ring.
func TestThePresentBuildServesWhatAReleaseStored(t *testing.T) {
	andDrain := rig.Size(false, true)
	forEachRelease(t, rig.Size(newest, releases), func(t *testing.T, release, present *build) {
		testStored(t, release, present, andDrain)
	})
}

func testStored(t *testing.T, release, present *build, andDrain bool) {
	withAndWithoutCatalog(t, func(t *testing.T, catalog bool) {
		c, a1 := newCluster(t, release, catalog)
		format2 := c.storeFormat2(t, release, a1)
		a2 := c.add(t, release)
		settle(t, a1, a2)
		untouched := slices.Concat(c.loaded(), c.data(1, "release", 20))
		untouched.write(t, a1)
		rewritten := c.data(2, "release", 10)
		rewritten.write(t, a2)
		// No configuration file lists the spare server, so the present build must learn of it from what is stored.
		c.change(t, release, a1, c.addSpare()...)
		settle(t, a1, a2)
		functions := set{}
		if catalog {
			c.moveTenant(t, release, a1, "tenant1")
			settle(t, a1, a2)
			functions = sqlFunctions(t, c)
			cacheRows(t, slices.Concat(untouched, rewritten), a1)
		}
		stop(t, a1, a2)
		c.wantSchema(t, release.schema)

		c.start(t, present, a1, a2)
		settle(t, a1, a2)
		c.awaitSchemaAbove(t, release.schema)
		if catalog {
			if found := verifyCache(t, a1); found.Fresh == 0 {
				t.Errorf("the present build uses none of the rows that the release has cached: %+v", found)
			}
			wantKept(t, functions, sqlFunctions(t, c), sampleFunction)
		}
		wantRing(t, "c1=active c2=active spare=active", a1, a2)
		slices.Concat(untouched, rewritten).check(t, a1, a2)
		format2.check(t, a1, a2)
		format2.write(t, a1)
		rewritten = c.data(2, "present", 15)
		rewritten.write(t, a1)
		if !andDrain {
			rewritten.check(t, a2)
			return
		}
		c.change(t, present, a2, "cache", "drain", "c1")
		settle(t, a1, a2)
		slices.Concat(untouched, rewritten).check(t, a1, a2)
		format2.check(t, a1, a2)
	})
}

func schemaOf(t *testing.T, shard *localcluster.Shard) int {
	t.Helper()
	return rig.Decode[int](t, query(t, shard.DSN(), "select max(version)::text from ringside.schema_version")[0])
}

func (c *cluster) wantSchema(t *testing.T, want int) {
	t.Helper()
	for _, shard := range c.Shards {
		if got := schemaOf(t, shard); got != want {
			t.Fatalf("shard %s has the schema %d, want %d", shard.Name, got, want)
		}
	}
}

// awaitSchemaAbove waits until the present build has upgraded every shard.
func (c *cluster) awaitSchemaAbove(t *testing.T, released int) {
	t.Helper()
	rig.Eventually(t, func() error {
		for _, shard := range c.Shards {
			if version := schemaOf(t, shard); version <= released {
				return fmt.Errorf("shard %s has not been upgraded from the schema %d", shard.Name, version)
			}
		}
		return nil
	})
}

// otherShard returns the shard that a tenant's orders are not on.
func otherShard(t *testing.T, s *rig.Sidecar, tenant string) string {
	t.Helper()
	if rig.Decode[struct{ Shard string }](t, s.Page("/ring/lookup?key=order:"+tenant+":1")).Shard == "s1" {
		return "s2"
	}
	return "s1"
}

// moveTenant leaves an override and a finished move in the catalog and on both shards.
func (c *cluster) moveTenant(t *testing.T, b *build, s *rig.Sidecar, tenant string) {
	t.Helper()
	c.change(t, b, s, "override", "set", tenant, otherShard(t, s, tenant))
}

// verification is the answer of /verify.
type verification struct{ Seen, Fresh, Stale, Superseded, Unchecked int }

// verifyCache compares the cached rows with the shards, and fails if one is stale.
func verifyCache(t *testing.T, s *rig.Sidecar) (found verification) {
	t.Helper()
	rig.Eventually(t, func() error {
		if found = rig.Decode[verification](t, s.Page("/verify")); found.Stale > 0 {
			t.Fatalf("%s finds stale rows: %+v", s.Name, found)
		}
		if found.Unchecked > 0 {
			return fmt.Errorf("%s cannot compare all rows: %+v", s.Name, found)
		}
		return nil
	})
	return found
}

// cacheRows reads until rows are cached with their full TTL: a sidecar that lags behind a shard's log gives them 1 s.
func cacheRows(t *testing.T, d dataset, s *rig.Sidecar) {
	t.Helper()
	rig.Eventually(t, func() error {
		d.check(t, s)
		for id := 1; id <= loadedUsers; id++ {
			key := fmt.Sprintf("user:%d", id)
			if ttl := s.Try("TTL", key); rig.Decode[int](t, ttl) < 60 {
				return fmt.Errorf("the cached copy of %s has the TTL %s", key, ttl)
			}
		}
		return nil
	})
}
