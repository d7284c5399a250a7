package compat

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/rig"
)

// Guards a rolling upgrade, with P1, P3 and P4: sidecars of both builds are one cluster. Without a catalog a sidecar
// with an empty data_dir makes a first topology of its own, which must not displace the cluster's.
func TestBothBuildsServeOneCluster(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases, testMixedCluster)
}

func testMixedCluster(t *testing.T, release, present *build) {
	withAndWithoutCatalog(t, func(t *testing.T, catalog bool) {
		format := newFormatCheck(t, release)

		c, old := newCluster(t, release, catalog)
		format2 := c.storeFormat2(t, release, old)
		kept := slices.Concat(c.loaded(), c.data(1, "before", 30))
		kept.write(t, old)
		current := c.add(t, present)
		settle(t, old, current)
		format.check(t, old, current)
		presentVersion := memberOf(t, current, current.Name).Version
		if presentVersion == "" || presentVersion == release.version {
			t.Fatalf("the present build has the version %q", presentVersion)
		}
		for _, s := range []*rig.Sidecar{old, current} {
			a, b := memberOf(t, s, old.Name), memberOf(t, s, current.Name)
			if a.Version != release.version || b.Version != presentVersion {
				t.Fatalf("%s sees %+v and %+v, want one of each build", s.Name, a, b)
			}
		}
		kept.check(t, current, old)
		c.awaitSchemaAbove(t, release.schema)
		settle(t, old, current)
		format2.check(t, current, old)
		format2.wantNearCopiesDropped(t, old, current)
		format2.wantNearCopiesDropped(t, current, old)

		// Each round overwrites what the round before has left in the cache.
		var latest dataset
		round := 0
		exchange := func() {
			for _, pair := range [][2]*rig.Sidecar{{old, current}, {current, old}} {
				round++
				latest = c.data(2, fmt.Sprint("round", round), 4)
				latest.write(t, pair[0])
				latest.check(t, pair[1])
				format2.write(t, pair[0])
				format2.check(t, pair[1])
			}
			format.check(t, old, current)
		}
		exchange()

		// Each command goes to the sidecar of the other build, as an operator's may during the upgrade.
		for _, change := range []struct {
			cli     *build
			asked   *rig.Sidecar
			command []string
			ring    string
		}{
			{present, old, c.addSpare(), "c1=active c2=active spare=active"},
			{release, current, []string{"cache", "drain", "c1"}, "c1=draining c2=active spare=active"},
		} {
			c.ask(t, change.cli, change.asked, change.command...).Succeeds()
			rig.Eventually(t, func() error {
				exchange()
				if p := progressOf(t, change.asked); p.Changing || p.ring() != change.ring {
					return fmt.Errorf("%q is not carried out: %+v", change.command, p)
				}
				return nil
			})
			settle(t, old, current)
			wantRing(t, change.ring, old, current)
			slices.Concat(kept, latest).check(t, old, current)
		}

		// The configuration of this one describes the ring as it was before both changes.
		late := c.add(t, present)
		settle(t, old, current, late)
		format.check(t, old, current, late)
		wantRing(t, "c1=draining c2=active spare=active", old, current, late)
		slices.Concat(kept, latest).check(t, late, old)
		latest = c.data(2, "late", 4)
		latest.write(t, late)
		latest.check(t, old, current)
		format2.write(t, late)
		format2.check(t, old, current, late)
	})
}
