package compat

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/resultcache"
	"ringside/internal/rig"
)

// Guards P3 on the way from format 3 to 4, in which tokens and results change their names and places. No sidecar
// follows the WAL, which would hide a token that a commit has left.
func TestCachedResultsStayFreshThroughAnUpgrade(t *testing.T) {
	t.Parallel()
	release, present := builds(t, releases[2])
	c, old := newCluster(t, release, true, "invalidation: off", "verify_rate: 0")
	tables := c.cacheCounters(t, release, old)
	ofOld := startTraffic(t, old, tables)
	awaitTraffic(t, "in the release", ofOld)
	ofOld.stop()
	stop(t, old)

	asked, other := c.add(t, present), c.add(t, present)
	ofAsked, ofOther := startTraffic(t, asked, tables), startTraffic(t, other, tables)
	c.awaitSchemaAbove(t, release.schema)
	settle(t, asked, other)
	c.change(t, present, asked, c.addSpare()...)
	awaitTraffic(t, "in the present build", ofAsked, ofOther)
	c.ask(t, present, asked, "status").Succeeds("format 3", "`ringside cluster upgrade`")
	if _, readable := c.storedResults(t); len(readable) == 0 {
		t.Fatal("no entry of format 3 has the label, so its absence would not show a seal")
	}

	c.wantUpgradeRefusedWithoutSecret(t, present, asked)
	asked.MustRun("cluster", "upgrade")
	awaitNewestFormat(t, asked, other)
	earlier, _ := c.storedResults(t) // those of format 3 stay until they expire
	awaitTraffic(t, "after the upgrade", ofAsked, ofOther)

	for _, s := range []*rig.Sidecar{asked, other} {
		awaitKeyed(t, s, "scores")
		awaitKeyed(t, s, "tallies")
	}
	awaitTraffic(t, "with keyed tables", ofAsked, ofOther)
	all, readable := c.storedResults(t)
	if added, unsealed := all.without(earlier), readable.without(earlier); len(added) == 0 || len(unsealed) > 0 {
		t.Errorf("of %d new entries, these are not sealed: %q", len(added), unsealed)
	}
	ofAsked.stop()
	ofOther.stop()

	data := c.data(2, "upgraded", 4)
	data.write(t, asked)
	c.wantReleaseShutOut(t, release, old, data, asked, other)
}

// wantUpgradeRefusedWithoutSecret hides the secret for a while, which a home shard with the released schema lacks.
func (c *cluster) wantUpgradeRefusedWithoutSecret(t *testing.T, b *build, s *rig.Sidecar) {
	t.Helper()
	home := c.shardDSNs[0]
	query(t, home, "alter table ringside.result_secret rename to hidden")
	wantRefusal(t, c.ask(t, b, s, "cluster", "upgrade"), "the role that owns the schema ringside")
	query(t, home, "alter table ringside.hidden rename to result_secret")
	c.ask(t, b, s, "status").Succeeds("format 3")
}

// awaitKeyed waits until the traffic has made id a keyed column of a table.
func awaitKeyed(t *testing.T, s *rig.Sidecar, table string) {
	t.Helper()
	conn := rig.Connect(t, s.DSN())
	rig.Await(t, s.Name+" caches "+table+" by id", func() bool {
		results, err := conn.PgConn().Exec(t.Context(), "explain (route) select n from "+table+" where id = 1").ReadAll()
		rig.Must(t, err)
		route := results[0].Rows[0]
		return strings.HasSuffix(string(route[len(route)-1]), "its result is cached, by public."+table+".id")
	})
}

// storedResults returns the names of the results on all cache servers, and of those in which counterLabel can be read.
func (c *cluster) storedResults(t *testing.T) (all, readable set) {
	t.Helper()
	all, readable = set{}, set{}
	for _, server := range slices.Concat(c.Caches, c.Spares) {
		client := rig.DialRedis(t, server.Addr(), 0)
		names, err := client.Client.Keys(t.Context(), "*"+resultcache.Prefix+"*").Result()
		rig.Must(t, err)
		for _, name := range names {
			all[name] = true
			if strings.Contains(client.Try("GET", name), counterLabel) {
				readable[name] = true
			}
		}
	}
	return all, readable
}
