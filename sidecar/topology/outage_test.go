package topology

import (
	"slices"
	"testing"

	"ringside/ring"
)

// withoutCache returns a cluster of three disposable servers and a shard, before and after all servers are bypassed.
func withoutCache(t *testing.T) (before, after *Topology, names []string) {
	ok := changer(t)
	before = ok(Found("id", threeServers(), []Shard{{Name: "s1", Weight: 1}}, false))
	for _, c := range before.Caches {
		names = append(names, c.Name)
	}
	return before, ok(Finish(ok(Bypass(before, names)), nil, true)), names
}

// Guards P3 and P9.
func TestBypassedServersKeepPlainKeysAndLoseCopies(t *testing.T) {
	ok := changer(t)
	before, top, names := withoutCache(t)
	if before.Uncached() || !top.Uncached() || top.Generation(0) != 0 {
		t.Error("rows are cached without a server")
	}
	for i, name := range names[:2] {
		if ok(MarkDown(top, names[i:])) != top || !slices.Equal(plainNames(top), plainNames(before)) {
			t.Errorf("plain keys are given up while %d of 3 servers are down", 3-i)
		}
		top = ok(Readmit(top, map[string]Process{name: {RunID: cacheNamed(top, name).RunID}}))
		for v := range ring.Vnodes {
			if top.Generation(uint16(v)) <= before.Generation(uint16(v)) {
				t.Fatalf("vnode %d has its old copies again", v)
			}
		}
	}
	if cacheNamed(ok(MarkDown(top, names[2:])), names[2]).GivenUp == "" {
		t.Error("a dead server is not given up although the others are back")
	}
	wantRefused(t, "is unreachable")(AddCache(top, Cache{Name: "new", Addr: "new:1", Weight: 1}))
}

// Guards P9.
func TestANewServerTakesOnlyRowsFromAbsentOnes(t *testing.T) {
	ok := changer(t)
	before, top, _ := withoutCache(t)
	top = ok(AddCache(top, Cache{Name: "new", Addr: "new:1", Weight: 1}))
	top = ok(Activate(top, map[string]string{"new": "fresh"}))
	for v, was := range plainNames(before) {
		v := uint16(v)
		holder := top.plainOwnerName(v)
		if h := top.HandoverOf(v); h >= 0 {
			holder = top.Handovers[h].From
		}
		if top.ownerName(v) != "new" || holder != was || top.Lost(v) {
			t.Fatalf("vnode %d has its rows on %s, and its plain keys on %s", v, top.ownerName(v), holder)
		}
	}
}
