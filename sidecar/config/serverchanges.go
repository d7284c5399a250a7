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
	for i, s := range next {
		path := fmt.Sprintf("shards[%d]", i)
		at := slices.IndexFunc(before, func(b Shard) bool { return b.Name == s.Name })
		if at < 0 {
			changed = append(changed, path)
			continue
		}
		differences(path, reflect.ValueOf(before[at]), reflect.ValueOf(s), &changed)
		if slices.Contains(inCluster, s.Name) {
			differences(path, reflect.ValueOf(fixedPart(before[at])), reflect.ValueOf(fixedPart(s)), &refused)
		}
	}
	for _, b := range before {
		if !slices.ContainsFunc(next, func(s Shard) bool { return s.Name == b.Name }) {
			changed, refused = noteMissing("shards", b.Name, inCluster, changed, refused)
		}
	}
	return changed, refused
}

// fixedPart returns the part of an entry that a reload cannot change.
func fixedPart(s Shard) Shard {
	return Shard{Weight: s.Weight, MaxConnections: s.MaxConnections}
}

// changedCaches compares the entries by name. Those of servers outside the cluster may change in any way. A server of
// the cluster may get an entry, and another login, address or Sentinel.
func changedCaches(before, next []Cache, inCluster []string) (changed, refused []string) {
	fixed := func(c Cache) reflect.Value { return reflect.ValueOf(Cache{Weight: c.Weight, PlainKeys: c.PlainKeys}) }
	for i, s := range next {
		path := fmt.Sprintf("caches[%d]", i)
		at := slices.IndexFunc(before, func(b Cache) bool { return b.Name == s.Name })
		if at < 0 {
			changed = append(changed, path)
			continue
		}
		differences(path, reflect.ValueOf(before[at]), reflect.ValueOf(s), &changed)
		if slices.Contains(inCluster, s.Name) {
			differences(path, fixed(before[at]), fixed(s), &refused)
		}
	}
	for _, b := range before {
		if !slices.ContainsFunc(next, func(s Cache) bool { return s.Name == b.Name }) {
			changed, refused = noteMissing("caches", b.Name, inCluster, changed, refused)
		}
	}
	return changed, refused
}

// noteMissing records an entry that has left a list. A server of the cluster would lose its credentials with it.
func noteMissing(list, name string, inCluster, changed, refused []string) (_, _ []string) {
	path := fmt.Sprintf("%s (%s is missing)", list, name)
	if slices.Contains(inCluster, name) {
		refused = append(refused, path)
	}
	return append(changed, path), refused
}
