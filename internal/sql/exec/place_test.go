package exec

import (
	"strconv"
	"testing"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// shardMap returns a topology of the shards s1 and s2, in which s2 owns the vnodes of the given keys.
func shardMap(t *testing.T, onSecond ...string) *topology.Topology {
	t.Helper()
	first, err := topology.Bootstrap(
		[]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}},
		[]topology.Shard{
			{Name: "s1", DSN: "postgres://127.0.0.1:1/a", Weight: 1, MaxConnections: 8},
			{Name: "s2", DSN: "postgres://127.0.0.1:1/b", Weight: 1, MaxConnections: 8},
		})
	if err != nil {
		t.Fatal(err)
	}
	owners := make([]uint16, ring.Vnodes)
	for _, key := range keysOf(onSecond...) {
		owners[key.Vnode] = 1
	}
	content := first.Content()
	content.ShardMap = topology.Each(owners)
	next, err := topology.New(content)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func keysOf(texts ...string) (keys []bind.Key) {
	for _, text := range texts {
		keys = append(keys, bind.Key{Text: []byte(text), Vnode: ring.Vnode([]byte(text))})
	}
	return keys
}

func TestPlace(t *testing.T) {
	whole, split := shardMap(t), shardMap(t, "b", "c")
	to := func(target plan.Target, keys ...string) plan.Route {
		return plan.Route{Target: target, Keys: keysOf(keys...)}
	}
	second, keyB := Override{Shard: "s2"}, Override{Key: []byte("b")}
	for _, c := range []struct {
		name          string
		topology      *topology.Topology
		route         plan.Route
		own, standing Override
		shard         string
		check         Check
		every         bool
		state         string
	}{
		{name: "catalogs", topology: split, route: to(plan.Anywhere)},
		{name: "home table", topology: split, route: to(plan.Home), shard: "s1", check: CheckHome},
		{name: "keys of one shard", topology: split, route: to(plan.ByKey, "b", "c"), shard: "s2", check: CheckKeys},
		{name: "keys of two shards", topology: split, route: to(plan.ByKey, "a", "b"), state: sqlerr.NotSupported},
		{name: "no key can match", topology: split, route: to(plan.ByKey)},
		{name: "all rows on one shard", topology: whole, route: to(plan.AllRows), shard: "s1", check: CheckAll},
		{name: "all rows on two", topology: split, route: to(plan.AllRows), state: sqlerr.NotSupported},
		{name: "an unknown name may be a new view", topology: whole, shard: "s1", check: CheckAll,
			route: plan.Route{Target: plan.Home, Unknown: true}},
		{name: "DDL", topology: whole, route: to(plan.EveryShard), shard: "s1", every: true},
		{name: "DDL on a named shard", topology: split, route: to(plan.EveryShard), own: second, shard: "s2"},
		{name: "DDL ignores a key", topology: split, route: to(plan.EveryShard), own: keyB, shard: "s1", every: true},
		{name: "a named key", topology: split, route: to(plan.AllRows), own: keyB, shard: "s2", check: CheckKeys},
		{name: "a named key beats the connection's shard", topology: split, route: to(plan.AllRows), own: keyB,
			standing: Override{Shard: "s1"}, shard: "s2", check: CheckKeys},
		{name: "the transaction's key", topology: split, route: to(plan.AllRows), standing: keyB, shard: "s2",
			check: CheckKeys},
		{name: "a statement's key beats it", topology: split, route: to(plan.ByKey, "a"), standing: keyB, shard: "s1",
			check: CheckKeys},
		{name: "a home table beats it", topology: split, route: to(plan.Home), standing: keyB, shard: "s1",
			check: CheckHome},
		{name: "no such shard", topology: split, own: Override{Shard: "s9"}, state: sqlerr.UndefinedObject},
	} {
		p, err := Place(c.topology, &c.route, c.own, c.standing)
		if sqlerr.StateOf(err) != c.state || p.Shard != c.shard || p.Check != c.check || p.Every != c.every {
			t.Errorf("%s: got %+v, %v", c.name, p, err)
		}
	}
}

func TestClaimsAreLostWhenTheirKeysLeave(t *testing.T) {
	whole, movedB, movedC := shardMap(t), shardMap(t, "b"), shardMap(t, "c")
	var many []string
	for i := range maxClaims + 1 {
		many = append(many, strconv.Itoa(i))
	}
	for _, c := range []struct {
		name  string
		keys  []string
		all   bool
		shard string
		now   *topology.Topology
		lost  bool
	}{
		{name: "its key has moved", keys: []string{"a", "b"}, shard: "s1", now: movedB, lost: true},
		{name: "another key has", keys: []string{"a", "b"}, shard: "s1", now: movedC},
		{name: "redirected ahead of the map", keys: []string{"b"}, shard: "s2", now: movedC},
		{name: "all rows", all: true, shard: "s1", now: movedC, lost: true},
		{name: "too many to know", keys: many, shard: "s1", now: movedC, lost: true},
		{name: "too many, and nothing has moved", keys: many, shard: "s1", now: shardMap(t)},
	} {
		claimed := Claims{All: c.all, Since: whole}
		claimed.Add(keysOf(c.keys...))
		if got := claimed.Lost(c.now, c.shard); got != c.lost {
			t.Errorf("%s: lost is %v", c.name, got)
		}
	}
}
