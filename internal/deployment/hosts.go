package deployment

import (
	"slices"

	"ringside/internal/dial"
	"ringside/internal/pgpool"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Hosts returns the hosts of the servers that cfg and t name, sorted. t may be nil.
func Hosts(cfg *config.Config, t *topology.Topology) []string {
	caches, databases := HostsByKind(cfg, t)
	return distinct(slices.Concat(caches, databases))
}

// HostsByKind is Hosts in two lists.
func HostsByKind(cfg *config.Config, t *topology.Topology) (caches, databases []string) {
	var addrs []string
	dsns := []string{string(cfg.Catalog.DSN)}
	for _, c := range cfg.Caches {
		addrs = append(addrs, c.Addr)
		if c.Sentinel != nil {
			addrs = append(addrs, c.Sentinel.Addrs...)
		}
	}
	for _, sh := range cfg.Shards {
		dsns = append(dsns, string(sh.DSN), string(sh.DirectDSN))
		for _, replica := range sh.Replicas {
			dsns = append(dsns, string(replica))
		}
	}
	if t != nil {
		for _, c := range t.Caches {
			if c.Addr != topology.UnknownAddr(c.Name) {
				addrs = append(addrs, c.Addr)
			}
		}
		for _, sh := range t.Shards {
			dsns = append(dsns, DSN(cfg, sh), DirectDSN(cfg, sh))
		}
	}
	for _, addr := range addrs {
		caches = append(caches, dial.Host(addr))
	}
	for _, dsn := range distinct(dsns) {
		databases = append(databases, pgpool.Hosts(dsn)...)
	}
	return distinct(caches), distinct(databases)
}

// distinct sorts list, and removes repeated and empty strings.
func distinct(list []string) []string {
	slices.Sort(list)
	return slices.DeleteFunc(slices.Compact(list), func(s string) bool { return s == "" })
}
