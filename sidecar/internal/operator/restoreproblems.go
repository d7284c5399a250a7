package operator

import (
	"maps"
	"slices"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// restoreProblems reports what a restore has left to do. failures are reconcile.RestoreReconciler.Failures.
func restoreProblems(t *topology.Topology, failures map[string]error) (all []admin.Problem) {
	if t.RingLost() {
		all = append(all, admin.Problem{
			Kind: admin.RingLost, What: "the cluster's ring was lost in a restore of the catalog",
			Detail: "the present one differs, so some plain keys cannot be read",
			Cure:   reconcile.RingLostCure + " and `ringside cache adopt` again",
		})
	}
	for _, name := range slices.Sorted(maps.Keys(failures)) {
		p := admin.Problem{
			Kind: admin.ShardUncached, Subject: name, Detail: failures[name].Error(),
			What: "shard " + name + " was restarted or restored, and its rows are not cached until they are flushed",
			Cure: "bring back the catalog and the other shards",
		}
		if name == "" {
			p.Kind, p.What = admin.CatalogBehind, "the catalog has gone back, and the topology cannot change"
			p.Cure = "bring back all shards, or restart the sidecars"
		}
		all = append(all, p)
	}
	return all
}
