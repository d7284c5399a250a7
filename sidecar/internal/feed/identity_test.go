package feed

import (
	"testing"

	"ringside/membership"
	"ringside/sidecar/topology"
)

func TestWhichPeersAreAdmitted(t *testing.T) {
	released, undecided := membership.Meta{}, membership.Meta{NewestFormat: 2}
	format1 := membership.Meta{Format: 1, NewestFormat: 2}
	a, b := membership.Meta{Cluster: "a", Format: 2, NewestFormat: 2}, membership.Meta{Cluster: "b", Format: 2, NewestFormat: 2}
	peers := []membership.Meta{released, undecided, format1, a, b, {NewestFormat: 3}, {Cluster: "a", Format: 2, NewestFormat: 3}}
	for own, want := range map[Cluster][]bool{
		{}:                   {true, true, true, true, true, true, true},
		{Format: 1}:          {true, true, true, false, false, true, false},
		{ID: "a", Format: 2}: {false, true, false, true, false, true, true},
		{ID: "a", Format: 3}: {false, false, false, false, false, true, true},
	} {
		for i, peer := range peers {
			if err := own.admits(peer); (err == nil) != want[i] {
				t.Errorf("%+v and %+v: %v", own, peer, err)
			}
		}
	}
}

func TestWhichTopologiesAreTaken(t *testing.T) {
	must := func(top *topology.Topology, err error) *topology.Topology {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
	on := func(addr string) []topology.Cache { return []topology.Cache{{Name: "c1", Addr: addr, Weight: 1}} }
	a, aElsewhere := must(topology.Found("a", on("x:1"), nil, false)), must(topology.Found("a", on("y:1"), nil, false))
	b, undecided := must(topology.Found("b", on("x:1"), nil, false)), must(topology.Found("", on("x:1"), nil, false))
	old, oldElsewhere := must(topology.Bootstrap(on("x:1"), nil)), must(topology.Bootstrap(on("y:1"), nil))
	up, upElsewhere := must(topology.Upgrade(old, "u", nil, nil)), must(topology.Upgrade(oldElsewhere, "u", nil, nil))
	for name, test := range map[string]struct {
		offer
		taken bool
	}{
		"the same id":                       {offer{own: a, theirs: aElsewhere}, true},
		"another id on the same server":     {offer{own: a, theirs: b}, false},
		"format 1 for format 2":             {offer{own: a, theirs: old}, false},
		"a new cluster for format 1":        {offer{own: old, theirs: a}, false},
		"our upgrade":                       {offer{own: old, theirs: up}, true},
		"another's upgrade":                 {offer{own: old, theirs: upElsewhere}, false},
		"an upgrade that our markers show":  {offer{own: old, theirs: upElsewhere, announced: Cluster{"u", 2}}, true},
		"format 1, other servers":           {offer{own: old, theirs: oldElsewhere, confirmed: true}, false},
		"format 1, and ours were replaced":  {offer{own: old, theirs: oldElsewhere}, true},
		"undecided, a common server":        {offer{own: undecided, theirs: a}, true},
		"undecided, none":                   {offer{own: undecided, theirs: aElsewhere}, false},
		"undecided, none, and no other one": {offer{own: undecided, theirs: aElsewhere, waited: true}, true},
	} {
		if err := test.refusal(); (err == nil) != test.taken {
			t.Errorf("%s: %v", name, err)
		}
	}
}
