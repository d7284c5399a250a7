package config

import (
	"fmt"
	"reflect"
	"slices"
)

// Servers names the cache servers and the shards that a cluster has. A file may list more, or fewer.
type Servers struct {
	Caches, Shards []string
}

// Servers returns the names of the servers that the file lists.
func (c *Config) Servers() Servers {
	var listed Servers
	for _, s := range c.Caches {
		listed.Caches = append(listed.Caches, s.Name)
	}
	for _, s := range c.Shards {
		listed.Shards = append(listed.Shards, s.Name)
	}
	return listed
}

// changedShards compares the entries by name. Those of shards outside the cluster may change in any way, since no
// connection uses them. A shard of the cluster may get an entry, other connection strings and other limits for moves.
func changedShards(before, next []Shard, inCluster []string) (changed, refused []string) {
	name := func(s Shard) string { return s.Name }
	fixed := func(s Shard) Shard { return Shard{Weight: s.Weight, MaxConnections: s.MaxConnections} }
	return changedEntries("shards", before, next, inCluster, name, fixed)
}

// changedCaches compares the entries by name. Those of servers outside the cluster may change in any way. A server of
// the cluster may get an entry, and another login, address or Sentinel.
func changedCaches(before, next []Cache, inCluster []string) (changed, refused []string) {
	name := func(c Cache) string { return c.Name }
	fixed := func(c Cache) Cache { return Cache{Weight: c.Weight, PlainKeys: c.PlainKeys} }
	return changedEntries("caches", before, next, inCluster, name, fixed)
}

// changedEntries compares two versions of a list. fixed returns the part of an entry that a reload cannot change.
func changedEntries[T Cache | Shard](
	list string, before, next []T, inCluster []string, name func(T) string, fixed func(T) T,
) (changed, refused []string) {
	for i, s := range next {
		path := fmt.Sprintf("%s[%d]", list, i)
		at := slices.IndexFunc(before, func(b T) bool { return name(b) == name(s) })
		if at < 0 {
			changed = append(changed, path)
			continue
		}
		differences(path, reflect.ValueOf(before[at]), reflect.ValueOf(s), &changed)
		if slices.Contains(inCluster, name(s)) {
			differences(path, reflect.ValueOf(fixed(before[at])), reflect.ValueOf(fixed(s)), &refused)
		}
	}
	for _, b := range before {
		if slices.ContainsFunc(next, func(s T) bool { return name(s) == name(b) }) {
			continue
		}
		path := fmt.Sprintf("%s (%s is missing)", list, name(b))
		changed = append(changed, path)
		if slices.Contains(inCluster, name(b)) { // the server would lose its credentials with its entry
			refused = append(refused, path)
		}
	}
	return changed, refused
}
