package deployment

import (
	"strings"
	"testing"

	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Guards P9 and P11: which topologies of gossip and of shards may stand in for the catalog's.
func TestWhichOffersCount(t *testing.T) {
	const id, own, other = "0123456789abcdef", "postgres://app@db:5432/app", "postgres://app@copy:5432/app"
	cacheAt := func(name, addr string) topology.Cache {
		return topology.Cache{Name: name, Addr: addr, Weight: 1, State: topology.Active}
	}
	listed, unlisted := cacheAt("c1", "c1:6379"), cacheAt("c2", "elsewhere:6379")
	marked := topology.Marker{Epoch: 1, Cluster: id}
	for _, c := range []struct {
		name          string
		caches        []topology.Cache // of the offer
		dsn           config.DSN
		vouched, keys bool
		marker        topology.Marker
		peers, shards string // parts of the refusals; empty: none
	}{
		{name: "the cluster's file", caches: []topology.Cache{listed}, dsn: own, marker: marked},
		{name: "unmarked servers", caches: []topology.Cache{listed}, dsn: own, peers: "none of this file's cache servers"},
		{
			name: "another cluster's servers", caches: []topology.Cache{listed}, dsn: own,
			marker: topology.Marker{Epoch: 1, Cluster: "fedcba9876543210"}, peers: "none of this file's cache servers",
		},
		{
			name: "another ring of the same epoch", caches: []topology.Cache{listed}, dsn: own,
			marker: topology.Marker{Epoch: 1, Cluster: id, Ring: "00000000"}, peers: "another ring",
		},
		{name: "an unknown database", caches: []topology.Cache{listed}, dsn: other, marker: marked, peers: "may be a copy"},
		{name: "a database that peers use", caches: []topology.Cache{listed}, dsn: other, vouched: true, marker: marked},
		{
			name: "a server that only plain gossip names", caches: []topology.Cache{listed, unlisted}, dsn: own, marker: marked,
			peers: "cache server c2 at elsewhere:6379",
		},
		{name: "the same with keys", caches: []topology.Cache{listed, unlisted}, dsn: own, keys: true, marker: marked},
		{
			name: "a copy with servers of its own", caches: []topology.Cache{unlisted}, dsn: other, keys: true,
			peers: "none of this file's cache servers", shards: "may be a copy",
		},
	} {
		offered, err := topology.Found(id, c.caches, []topology.Shard{{Name: "s1", DSN: own, Weight: 1, MaxConnections: 8}}, false)
		if err != nil {
			t.Fatal(err)
		}
		offer := Offer{Topology: offered}
		cfg := &config.Config{
			Caches: []config.Cache{{Name: listed.Name, Addr: listed.Addr}}, Shards: []config.Shard{{Name: "s1", DSN: c.dsn}},
		}
		if c.vouched {
			offer.Vouched = fileAddresses(cfg)
		}
		if c.keys {
			cfg.Gossip.Keys = []config.Secret{"key"}
		}
		states := []CacheState{{Addr: listed.Addr, Marker: c.marker}}
		check := func(err error, want string) {
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", c.name, err, want)
			}
		}
		check(offer.CheckPeers(cfg, states), c.peers)
		check(offer.CheckShards(cfg, states), c.shards)
	}
}
