package operator

import (
	"slices"
	"testing"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/topology"
)

func TestWhichSidecarsHoldUpAnUpgrade(t *testing.T) {
	member := func(name string, state membership.State, format uint8) membership.Member {
		return membership.Member{Name: name, State: state, Meta: membership.Meta{Boot: name, NewestFormat: format}}
	}
	members := []membership.Member{
		member("new", membership.Alive, topology.NewestFormat), member("first", membership.Alive, 0),
		member("second", membership.Alive, topology.Format2), member("gone", membership.Dead, topology.Format2),
		member("third", membership.Alive, topology.Format3),
	}
	watchers := []cache.Onlooker{{Process: "new1"}, {Process: "second1"}, {Process: "cut", Addr: "x:1"}, {Process: "cut", Addr: "x:2"}}
	want := []string{"first", "second", "third", "one at x:1 that gossip does not reach"}
	if got := oldSidecars(members, watchers); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
