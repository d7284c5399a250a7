package reconcile

import (
	"testing"
	"time"

	"ringside/sidecar/topology"
)

// P3: the topology after a restore has an unused epoch, the stored shard map, and a flush of all that may be stale.
func TestTheTopologyAfterARestore(t *testing.T) {
	old, err := topology.Bootstrap(nil, []topology.Shard{{Name: "s1", Weight: 1}, {Name: "s2", Weight: 1}})
	if err != nil {
		t.Fatal(err)
	}
	vnodes := [3]uint16{old.Owned("s1")[0], old.Owned("s1")[1], old.Owned("s2")[0]}
	moved, err := topology.GiveVnodes(old, vnodes[1:2], "s2")
	if err != nil {
		t.Fatal(err)
	}
	const now = 5000
	for name, c := range map[string]struct {
		survivors
		flushes [3]uint64 // of vnodes
		owner   uint16    // of vnodes[1]
	}{
		"one shard":    {survivors{catalog: old, stored: old, own: old, shard: "s2"}, [3]uint64{1, 1, now}, 0},
		"a slow clock": {survivors{catalog: old, stored: old, own: old, shard: "s2", heard: 7000}, [3]uint64{1, 1, 7001}, 0},
		"the source of a move": {
			survivors{catalog: moved, stored: moved, own: moved, shard: "s1", held: old.Owned("s1")}, [3]uint64{now, now, 1}, 1,
		},
		"the catalog":   {survivors{catalog: old, stored: moved, own: moved}, [3]uint64{now, now, now}, 1},
		"all databases": {survivors{catalog: old, stored: old, own: moved, shard: "s1"}, [3]uint64{now, now, now}, 0},
	} {
		next, err := c.successor(time.UnixMilli(now))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		flushes := [3]uint64{next.Flush(vnodes[0]), next.Flush(vnodes[1]), next.Flush(vnodes[2])}
		if owner := next.ShardTable()[vnodes[1]]; flushes != c.flushes || owner != c.owner {
			t.Errorf("%s: flush generations %v and owner %d, want %v and %d", name, flushes, owner, c.flushes, c.owner)
		}
	}
}
