package servers

import (
	"testing"

	"ringside/internal/rig"
)

// A catalog holds one cluster. A second one would take its topology, and with it its cache servers and cached rows.
func TestASecondClusterOnOneCatalogDoesNotStart(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	production, _ := r.startProduction(true)
	id, theirs := production.clusterID(), *production.cluster.Plan
	own, shard := planOf(r.newServer()).Caches, r.newDatabase("user")
	for _, p := range []rig.Plan{
		{Label: "staging", Caches: own}, {Caches: own}, {Label: "staging", Caches: theirs.Caches},
	} {
		p = atDefaults(withShard(p, theirs.Catalog, shard))
		r.newCluster("staging", p).add().wantNoStart(id, "a catalog of its own")
	}
	production.wantRowsNamed("production")

	// A file whose cache servers have all been replaced, and which spells its shard otherwise, is still the cluster's.
	outdated := withShard(planAt(own[0].Addr), theirs.Catalog, theirs.Shards[0].DSN+"&connect_timeout=20")
	r.newCluster("late", outdated).add().start().wantRowsNamed("production")
}
