package operator

import (
	"testing"

	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

func TestSummary(t *testing.T) {
	lost := []admin.Loss{{From: "c5", Since: 3, Epoch: 4}, {From: "c6", Since: 5, Epoch: 6}}
	for _, test := range []struct {
		p    admin.Progress
		want string
	}{
		{admin.Progress{Lost: lost}, ""},
		{admin.Progress{Changing: true, Lost: lost}, "c6 went down before all its plain keys were carried over: those are lost"},
		{admin.Progress{Servers: []admin.ServerProgress{{Name: "c1", State: topology.Active, Well: true}}}, ""},
		{admin.Progress{Servers: []admin.ServerProgress{{Name: "c1", State: topology.Active, Votes: []string{"a1"}, Needed: 2}}},
			"c1 fails (votes: 1, needed: 2)"},
		{admin.Progress{Servers: []admin.ServerProgress{{Name: "c1", State: topology.Joining, Well: true}}},
			"c1 is being made ready"},
		{admin.Progress{Servers: []admin.ServerProgress{{Name: "c1", State: topology.Joining, Fault: "refused"}}},
			"c1 waits to be reached (refused)"},
		{admin.Progress{Servers: []admin.ServerProgress{{Name: "c1", State: topology.Joining}}}, "c1 joins"},
		{admin.Progress{Changing: true}, "the last change is being finished"},
		{admin.Progress{Changing: true, Shards: []admin.ShardProgress{{Done: true, Down: 9}, {Name: "s2", Down: 29}}},
			"rows: 1 of 2 shards done, waiting for s2, which is down; at most 30s"},
		{admin.Progress{Changing: true, Shards: []admin.ShardProgress{
			{Name: "s1", Down: 1}, {Name: "s2", Down: 1}, {Name: "s3", Down: 30},
		}}, "rows: 0 of 3 shards done, waiting for 2 that are down, such as s1; at most 30s"},
		{admin.Progress{
			Changing: true,
			Servers:  []admin.ServerProgress{{Name: "c3", State: topology.Joining, Well: true}},
			Handovers: []admin.HandoverProgress{
				{From: "c1", Step: "open"}, {From: "c2", Step: "handed", Carried: 5},
				{From: "c4", Step: "handed", Fault: "timeout"},
			},
			Shards: []admin.ShardProgress{{Done: true}, {}},
		}, "c3 joins when the change before is done; keys from c1: copying; " +
			"keys from c2: 5 moved; keys from c4: stuck (timeout); rows: 1 of 2 shards done"},
	} {
		if got := summary(test.p, 4); got != test.want {
			t.Errorf("%q, want %q", got, test.want)
		}
	}
}
