package propose

import (
	"fmt"
	"slices"
	"strings"

	"ringside/shard/keyspace"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// This file fits a draft to the cluster whose catalog its database holds. It is pure.

// cluster returns that cluster's topology; nil if there is none.
func (d *draft) cluster() *topology.Topology {
	if d.database == nil {
		return nil
	}
	return d.database.cluster
}

// fileName returns where the user is told to save the text. A further sidecar must not overwrite the first one's file.
func (d *draft) fileName() string {
	if d.Name != "" && (len(d.Join) > 0 || d.cluster() != nil) {
		return d.Name + ".yaml"
	}
	return "ringside.yaml"
}

// warnOfCluster names the cluster's servers that the file lacks. The servers must have their final names.
func (d *draft) warnOfCluster() {
	t := d.cluster()
	if t == nil {
		return
	}
	if d.isCopy() {
		d.warnOfCopy()
		return
	}
	d.warnf("the database holds the catalog of a ringside cluster already. A sidecar with this file joins it, and " +
		"uses its servers and its records of tables: prefer the file that its sidecars have")
	var lacking []string
	for _, c := range t.Caches {
		if !slices.ContainsFunc(d.servers, func(s server) bool { return s.Name == c.Name }) {
			lacking = append(lacking, fmt.Sprintf("cache server %s (%s)", c.Name, c.Addr))
		}
	}
	for _, sh := range t.Shards {
		if sh.Name != d.database.shardName() {
			lacking = append(lacking, fmt.Sprintf("shard %s (%s)", sh.Name, config.Redact(sh.DSN)))
		}
	}
	if len(lacking) > 0 {
		d.warnf("the cluster also has %s. The sidecar uses those too, but the cluster stores no password: list each "+
			"that needs its own under `caches` or `shards`, with that password", strings.Join(lacking, ", "))
	}
}

// noteSharded records the column of each table that the cluster has sharded. cluster may be nil.
func noteSharded(tables []table, cluster *topology.Topology) {
	if cluster == nil {
		return
	}
	for i := range tables {
		if record := cluster.Table(tables[i].table); record != nil && record.Kind == topology.ShardedTable {
			tables[i].shardBy = record.Column
		}
	}
}

// followSharding gives a sharded table the first of its keys that has the shard key, by which its rows are found.
func (t *table) followSharding(keys [][]keyspace.Field) {
	if t.shardBy == "" || t.unfit != "" {
		return
	}
	keys = slices.DeleteFunc(slices.Clone(keys), func(key []keyspace.Field) bool {
		return !slices.ContainsFunc(key, func(f keyspace.Field) bool { return f.Name == t.shardBy })
	})
	if len(keys) == 0 {
		t.unfit = "it is sharded by " + t.shardBy + ", which none of its keys has"
		return
	}
	t.chooseKey(keys)
}
