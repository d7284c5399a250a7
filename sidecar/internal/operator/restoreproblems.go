package operator

import (
	"maps"
	"slices"

	"ringside/sidecar/admin"
)

// restoreProblems reports the result of reconcile.RestoreReconciler.Failures.
func restoreProblems(failures map[string]error) (all []admin.Problem) {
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
