package reconcile

import (
	"slices"
	"testing"
	"time"

	"ringside/shard"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// drainingTopology returns a topology in which c1 is draining: its keys and rows are being handed over.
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

func TestRowsAreDone(t *testing.T) {
	top := drainingTopology(t)
	const minChange = 3 * time.Second
	earlier := shard.View{Epoch: 1, Phase: shard.Done}
	active := shard.View{Epoch: 2, Phase: shard.Active}
	done := shard.View{Epoch: 2, Phase: shard.Done}
	later := shard.View{Epoch: 3, Phase: shard.Done}
	for _, test := range []struct {
		name    string
		shards  []ShardStatus
		age     time.Duration
		allHave bool
		want    bool
	}{
		{"all", []ShardStatus{{done, 0}, {later, 0}}, time.Minute, true, true},
		{"no shards", nil, time.Minute, true, true},
		{"one in a phase", []ShardStatus{{done, 0}, {active, 0}}, time.Minute, true, false},
		{"one at the epoch before", []ShardStatus{{done, 0}, {earlier, 0}}, time.Minute, true, false},
		{"one never heard", []ShardStatus{{done, 0}, {shard.View{}, 0}}, time.Minute, true, false},
		{"one down for a moment", []ShardStatus{{done, 0}, {earlier, ShardDownTimeout - 1}}, time.Minute, true, false},
		{"one down for long", []ShardStatus{{done, 0}, {earlier, ShardDownTimeout}}, time.Minute, true, true},
		{"just published", []ShardStatus{{done, 0}, {done, 0}}, minChange - 1, true, false},
		{"not heard by all", []ShardStatus{{done, 0}, {done, 0}}, propagationTimeout - 1, false, false},
		{"not heard by some for long", []ShardStatus{{done, 0}, {done, 0}}, propagationTimeout, false, true},
	} {
		if got := rowsDone(top, test.shards, test.age, test.allHave, minChange); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}

func TestAChangeEndsInOneStep(t *testing.T) {
	for _, test := range []struct {
		handovers, finished int
		rows                bool
		age                 time.Duration
		want                bool
	}{
		{0, 0, true, 0, true},
		{0, 0, false, time.Hour, false},
		{2, 2, true, 0, true},
		{2, 2, false, 0, false},
		{2, 1, true, partialFinishAfter - 1, false},
		{2, 1, true, partialFinishAfter, true},
		{2, 1, false, partialFinishAfter, true},
		{2, 0, true, time.Hour, false},
	} {
		if got := finishDue(test.handovers, test.finished, test.rows, test.age); got != test.want {
			t.Errorf("%+v: %v", test, got)
		}
	}
	top := drainingTopology(t)
	h := top.Handovers[0]
	for _, test := range []struct {
		name     string
		progress []handover.Progress
		want     []topology.Handover
	}{
		{"nothing is known", nil, nil},
		{"under way", []handover.Progress{{From: h.From, Since: h.Since}}, nil},
		{"done", []handover.Progress{{From: "c2", Since: 1}, {From: h.From, Since: h.Since, Done: true}}, top.Handovers},
		{"an earlier one is done", []handover.Progress{{From: h.From, Since: h.Since - 1, Done: true}}, nil},
	} {
		if got := Completed(top, test.progress); !slices.Equal(got, test.want) {
			t.Errorf("%s: %+v", test.name, got)
		}
	}
}
