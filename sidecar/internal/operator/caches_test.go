package operator

import (
	"testing"

	"ringside/cache"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

func TestApplied(t *testing.T) {
	top := drainingTopology(t) // c1 is draining
	for _, test := range []struct {
		want admin.Change
		ok   bool
	}{
		{admin.Change{Verb: admin.AddCache, Name: "c1", Addr: "h1:1"}, true},
		{admin.Change{Verb: admin.AddCache, Name: "c1", Addr: "h9:1"}, false},
		{admin.Change{Verb: admin.AddCache, Name: "c3", Addr: "h3:1"}, false},
		{admin.Change{Verb: admin.DrainCache, Name: "c1"}, true},
		{admin.Change{Verb: admin.DrainCache, Name: "c2"}, false},
		{admin.Change{Verb: admin.DrainCache, Name: "c3"}, true},
		{admin.Change{Verb: admin.WeighCache, Name: "c2", Weight: 1}, true},
		{admin.Change{Verb: admin.WeighCache, Name: "c2", Weight: 2}, false},
		{admin.Change{Verb: admin.RemoveCache, Name: "c2"}, false},
		{admin.Change{Verb: admin.RemoveCache, Name: "c3"}, true},
	} {
		if got := applied(top, test.want); got != test.ok {
			t.Errorf("%+v: %v", test.want, got)
		}
	}
}

func TestCheckCandidate(t *testing.T) {
	top := drainingTopology(t)
	want := admin.Change{Verb: admin.AddCache, Name: "c3", Addr: "h3:1"}
	flush := want
	flush.Flush = true
	top, err := topology.AddCache(top, topology.Cache{Name: "c4", Addr: "h4:1", Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]reconcile.Status{"c1": {RunID: "earlier"}, "c4": {RunID: "r4"}}
	for _, test := range []struct {
		want      admin.Change
		candidate cache.Stranger
		err       string
	}{
		{want, cache.Stranger{RunID: "r3", Mode: "standalone", Role: "master"}, ""},
		{want, cache.Stranger{RunID: "r3", Role: "master"}, ""},
		{want, cache.Stranger{RunID: "r2", Role: "master"}, "the server at h3:1 is c2, which is in the ring already (at h2:1)"},
		{want, cache.Stranger{RunID: "r4", Role: "master"}, "the server at h3:1 is c4, which is in the ring already (at h4:1)"},
		{want, cache.Stranger{RunID: "earlier", Role: "master"}, ""}, // c1 has restarted, at this address
		{want, cache.Stranger{RunID: "r3", Mode: "sentinel", Role: "master"},
			"the server at h3:1 runs in sentinel mode: list c3 with `sentinel:` under caches in every file, send SIGHUP, " +
				"and add it without an address"},
		{want, cache.Stranger{RunID: "r3", Role: "slave"}, "the server at h3:1 is a replica: add the server that takes writes"},
		{want, cache.Stranger{RunID: "r3", Sidecar: true}, "h3:1 is a ringside sidecar: name the Redis server behind it"},
		{want, cache.Stranger{RunID: "r3", Role: "master", Refuses: "OOM"},
			"the server at h3:1 takes no writes (OOM): only one that does can be a cache server"},
		{want, cache.Stranger{RunID: "r3", Role: "master", Keys: 7},
			"the server at h3:1 holds 7 keys, which joining would delete: " +
				"if they are not needed, add it with flush (--flush); --adopt keeps them"},
		{flush, cache.Stranger{RunID: "r3", Role: "master", Keys: 7}, ""},
		{flush, cache.Stranger{RunID: "r3", Role: "slave"}, "the server at h3:1 is a replica: add the server that takes writes"},
	} {
		got := checkCandidate(top, seen, test.want, test.candidate)
		if (got == nil) != (test.err == "") || got != nil && got.Error() != test.err {
			t.Errorf("%+v: %v", test.candidate, got)
		}
	}
}

// drainingTopology returns a topology in which c1 is handing over its keys and rows.
func drainingTopology(t *testing.T) *topology.Topology {
	t.Helper()
	top, err := topology.Bootstrap([]topology.Cache{
		{Name: "c1", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1}, {Name: "c2", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1},
	}, []topology.Shard{{Name: "s1", Weight: 1}, {Name: "s2", Weight: 1}})
	if err != nil {
		t.Fatal(err)
	}
	if top, err = topology.DrainCache(top, "c1"); err != nil || top.Epoch != 2 || len(top.Handovers) != 1 {
		t.Fatalf("%+v, %v", top, err)
	}
	return top
}
