package cdc

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

const oneCluster, otherCluster = "0123456789abcdef", "fedcba9876543210"

func TestClusterSlotName(t *testing.T) {
	a := func(n int) string { return strings.Repeat("a", n) }
	seen := map[string]bool{}
	for _, cluster := range []string{"", oneCluster, otherCluster, "No id", a(70)} {
		for _, shard := range []string{"s1", "s-1", "s.1", "s_1", a(37), a(38), a(54), a(63), a(62) + "b"} {
			name := ClusterSlotName(cluster, shard)
			if len(name) > 63 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" || seen[name] {
				t.Errorf("shard %q of cluster %q: %q is no name of a slot, or is taken", shard, cluster, name)
			}
			seen[name] = true
		}
	}
	for _, c := range []struct{ cluster, shard, want string }{
		{"", a(54), "ringside_" + a(54)},
		{"", "s-1", "ringside_s_1_d80255ce"}, // as released
		{oneCluster, "s1", "ringside_s1_" + oneCluster},
		{oneCluster, a(37), "ringside_" + a(37) + "_" + oneCluster},
	} {
		if got := ClusterSlotName(c.cluster, c.shard); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// Two clusters on one server have a shard of the same name each.
func TestClustersHaveSlotsOfTheirOwn(t *testing.T) {
	t.Parallel()
	one, other := newBed(t), newBed(t)
	other.name = one.name
	other.exec(`update ringside.view set shard = $1`, other.name)
	one.cluster, other.cluster = oneCluster, otherCluster
	var heard, otherHeard sink
	f, _ := one.follow(quick(), &heard)
	g, _ := other.follow(quick(), &otherHeard)
	if state := one.awaitRole(f, Active); state.Slot != ClusterSlotName(oneCluster, one.name) || one.slots() != state.Slot {
		t.Errorf("%+v, slots %q", state, one.slots())
	}
	other.awaitRole(g, Active)
	one.probe(&heard)
	if err := f.Apply(nil); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "the removed shard's slot is gone", func() bool { return one.slots() == "" })
	other.probe(&otherHeard)
}

// Invariant I3: changes between the old slot and the new one are covered by a flush.
func TestChangedClusterReplacesTheSlot(t *testing.T) {
	t.Parallel()
	b := newBed(t)
	var s sink
	f, _ := b.follow(quick(), &s)
	b.awaitRole(f, Active)
	if err := f.Apply([]Shard{{Name: b.name, DSN: b.dsn, Cluster: oneCluster}}); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "only the new slot is left, and all is flushed", func() bool {
		return b.slots() == ClusterSlotName(oneCluster, b.name) && slices.Contains(s.flushes(), "")
	})
	b.probe(&s)
}
