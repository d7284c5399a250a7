package rig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A Plan is what the sidecars of a cluster have in common. A change counts from a sidecar's next start or reload.
// Fields of type []string hold pairs of YAML, such as "max_clients: 3", unless they say otherwise.
type Plan struct {
	Caches    []Cache
	Catalog   string // a DSN; empty: a cluster without rows
	Shards    []Shard
	Keyspaces []string // each as "{ name: ... }"
	SQL       []string // the section postgres without listen; empty: no SQL port
	Limits    Limits   // nil: the program's defaults
	Label     string   // gossip.cluster
	Config    string   // further lines

	Program   string    // empty: Program
	Env       []string  // further variables, as NAME=value
	InProcess ServeFunc // runs the sidecars inside the test's process; nil: each is a process of Program
}

// A Cache is a cache server. The first is named c1.
type Cache struct {
	Addr string // empty: Keys name its Sentinels
	Keys []string
}

// A Shard is a database. The first is named s1.
type Shard struct {
	DSN            string
	MaxConnections int // 0: 16
	Keys           []string
}

// Limits are the keys and values of the section limits.
type Limits map[string]string

// PatientShards returns limits under which a busy machine does not look like a shard that is down.
func PatientShards() Limits {
	return Limits{"shard_queue_wait": "2s", "shard_connect_timeout": "10s", "shard_read_timeout": "3s"}
}

// Patient adds the same for cache servers. A killed server fails at once, whatever the limits are.
func Patient() Limits {
	return PatientShards().With(Limits{"connect_timeout": "10s", "reply_timeout": "30s", "cache_down_after": "30s"})
}

// With returns the limits of both. Those of more win.
func (l Limits) With(more Limits) Limits {
	all := Limits{}
	maps.Copy(all, l)
	maps.Copy(all, more)
	return all
}

// YAML is the line of a configuration file.
func (l Limits) YAML() string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(l)) {
		pairs = append(pairs, key+": "+l[key])
	}
	return "limits: " + mapping(pairs) + "\n"
}

// yaml returns the plan's part of the file of a sidecar whose SQL port has this address.
func (p Plan) yaml(sqlAddr string) string {
	var caches, shards []string
	for i, c := range p.Caches {
		pairs := fmt.Sprintf("name: c%d", i+1)
		if c.Addr != "" {
			pairs += fmt.Sprintf(", addr: %q", c.Addr)
		}
		caches = append(caches, mapping(c.Keys, pairs))
	}
	for i, s := range p.Shards {
		pairs := fmt.Sprintf("name: s%d, dsn: %q, max_connections: %d", i+1, s.DSN, cmp.Or(s.MaxConnections, 16))
		shards = append(shards, mapping(s.Keys, pairs))
	}
	text := list("caches", caches) + list("shards", shards) + list("keyspaces", p.Keyspaces)
	if p.Catalog != "" {
		text += fmt.Sprintf("catalog: { dsn: %q }\n", p.Catalog)
	}
	if len(p.SQL) > 0 {
		text += fmt.Sprintf("postgres:\n  listen: %q\n  %s\n", sqlAddr, strings.Join(p.SQL, "\n  "))
	}
	if len(p.Limits) > 0 {
		text += p.Limits.YAML()
	}
	return text + p.Config + "\n"
}

func mapping(pairs []string, first ...string) string {
	return "{ " + strings.Join(slices.Concat(first, pairs), ", ") + " }"
}

func list(key string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return key + ":\n  - " + strings.Join(items, "\n  - ") + "\n"
}
