package operator

import (
	"fmt"
	"testing"
	"time"

	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/topology"
)

// The load of a shard key with an override counts for its shard, not for its vnode. A plan shows each shard's load
// before and after the move.
func TestLoadOfVnodesAndOverrides(t *testing.T) {
	top, err := topology.Bootstrap(nil, []topology.Shard{
		{Name: "s1", Weight: 1, DSN: "a", MaxConnections: 4}, {Name: "s2", Weight: 1, DSN: "b", MaxConnections: 4},
	})
	if err != nil {
		t.Fatal(err)
	}
	all := make([]uint16, ring.Vnodes)
	for v := range all {
		all[v] = uint16(v)
	}
	if top, err = topology.GiveVnodes(top, all, "s1"); err != nil {
		t.Fatal(err)
	}
	if top, err = topology.SetOverride(top, "big", "s2"); err != nil {
		t.Fatal(err)
	}
	holder := &topology.Holder{}
	holder.Publish(top)
	h := rows.NewHeat(holder, time.Minute)
	measured := func() shardload.Load {
		answer := h.Meter.Answer(shardload.Question{Period: shardload.History, UpToNow: true})
		return shardload.Sum(top, map[string]shardload.Answer{"a1": answer}, nil).Expected(top.ShardTable())
	}
	if _, _, err := loadToPlanBy(top, measured()); err == nil {
		t.Error("a load is known, and there was none")
	}
	hasher := ring.NewHasher()
	small := keyspace.Key{ShardKey: []byte("small"), ShardVnode: hasher.Vnode([]byte("small"))}
	big := keyspace.Key{ShardKey: []byte("big"), ShardVnode: hasher.Vnode([]byte("big"))}
	for range 8000 {
		h.Record(&small)
		h.Record(&big)
		h.Record(&big)
	}
	load, fixed, err := loadToPlanBy(top, measured())
	if err != nil {
		t.Fatal(err)
	}
	if load[small.ShardVnode] != 8000 || load[big.ShardVnode] != 0 || fixed[0] != 0 || fixed[1] != 16000 {
		t.Errorf("small %v, big's vnode %v, fixed %v", load[small.ShardVnode], load[big.ShardVnode], fixed)
	}
	p := plannedShards(top, measured(), []catalog.NewPart{{From: "s1", To: "s2", Vnodes: []uint16{small.ShardVnode}}})
	if p[0].Vnodes != ring.Vnodes || p[0].VnodesThen != ring.Vnodes-1 || p[1].VnodesThen != 1 ||
		p[0].LoadThen > p[0].Load/100 || p[1].LoadThen < p[0].Load {
		t.Errorf("%+v", p)
	}
	for i := range 500 {
		other := keyspace.Key{ShardKey: fmt.Append(nil, i), ShardVnode: hasher.Vnode(fmt.Append(nil, i))}
		for range 1 + i%7 {
			h.Record(&other)
		}
	}
	p = plannedShards(top, measured(), []catalog.NewPart{{From: "s1", To: "s2", Vnodes: all}})
	if p[0].Vnodes != ring.Vnodes || p[0].VnodesThen != 0 || p[0].LoadThen != 0 {
		t.Errorf("a shard without vnodes has a load: %+v", p)
	}
}

// Guards P6: overrides that are still being moved count towards the limit before the topology has them.
func TestPendingOverridesCountTowardsTheLimit(t *testing.T) {
	top, err := topology.New(topology.Content{Epoch: 1, Params: ring.DefaultParams()})
	if err != nil {
		t.Fatal(err)
	}
	var open []catalog.Part
	for i := range topology.MaxOverrides {
		if err := checkOverrideLimit(top, open, "another"); err != nil {
			t.Fatalf("beside %d: %v", i, err)
		}
		open = append(open, catalog.Part{NewPart: catalog.NewPart{From: "s1", To: "s2", Key: fmt.Sprint(i)}},
			catalog.Part{NewPart: catalog.NewPart{From: "s1", To: "s2", Key: fmt.Sprint("cleared ", i), Clear: true}},
			catalog.Part{NewPart: catalog.NewPart{From: "s1", To: "s2", Vnodes: []uint16{1}}})
	}
	if err := checkOverrideLimit(top, open, "another"); err == nil {
		t.Error("one too many is let in")
	}
	if err := checkOverrideLimit(top, open, "7"); err != nil {
		t.Errorf("one that is known already: %v", err)
	}
}
