package servers

import "testing"

// A catalog holds one cluster. A second one would take its topology, and with it its cache servers and cached rows.
func TestASecondClusterOnOneCatalogDoesNotStart(t *testing.T) {
	r := newRig(t)
	production, _ := r.startProduction(true)
	id, theirs := production.clusterID(), production.cluster.plan
	own, shard := planOf(r.newServer()).caches, r.newDatabase("user")
	for _, p := range []plan{
		{label: "staging", caches: own, shard: shard},
		{caches: own, shard: shard},
		{label: "staging", caches: theirs.caches, shard: shard},
	} {
		p.catalog = theirs.catalog
		r.newCluster("staging", p.atDefaultLimits()).add().wantNoStart(id, "a catalog of its own")
	}
	production.wantRowsNamed("production")

	// A file whose cache servers have all been replaced, and which spells its shard otherwise, is still the cluster's.
	outdated := theirs
	outdated.caches, outdated.shard = own, theirs.shard+"&connect_timeout=20"
	r.newCluster("late", outdated).add().start().wantRowsNamed("production")
}
