package tables

import (
	"slices"

	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/sidecar/topology"
)

// Placements lists what a move has to know of tables: those that t records, and those of keyspaces that are not served
// from the home shard.
func Placements(t *topology.Topology, keyspaces []*keyspace.Keyspace) []mover.Placement {
	var all []mover.Placement
	for _, ks := range Sharded(t, keyspaces) { // first, so that advice names a table as `shard attach` takes it
		all = append(all, mover.Placement{Table: ks.Table, Column: ks.ShardBy})
	}
	for _, table := range t.Tables() {
		if !table.Gone {
			all = append(all, mover.Placement{Table: table.Name, Column: table.Column, Home: table.Kind.OnHome()})
		}
	}
	return all
}

// Sharded returns the keyspaces whose rows t places by their vnodes.
func Sharded(t *topology.Topology, keyspaces []*keyspace.Keyspace) []*keyspace.Keyspace {
	return slices.DeleteFunc(slices.Clone(keyspaces), t.OnHome)
}
