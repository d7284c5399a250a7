package ownership

import (
	"strings"
	"testing"

	"ringside/ring"
	"ringside/shard"
)

// sound has two shards, of which s1 owns everything.
func sound() Cluster {
	c := Cluster{Shards: []*Shard{{Name: "s1"}, {Name: "s2"}}, Owners: make([]uint16, ring.Vnodes)}
	for i := range c.Shards[0].Serves {
		c.Shards[0].Serves[i] = -1
	}
	return c
}

func TestBrokenParts(t *testing.T) {
	for _, x := range []struct {
		from, to     shard.MoveState
		open, broken bool
	}{
		{"", "", true, false},
		{"closed", "incoming", true, false},
		{"moved", "owned", true, false},
		{"gone", "cancelled", true, false},
		{"", "gone", false, false}, // the source has purged its record
		{"", "gone", true, true},
		{"moved", "", true, true},
		{"moved", "incoming", true, true},
		{"moved", "cancelled", true, true},
		{"gone", "incoming", true, true},
		{"owned", "owned", true, true},
		{"gone", "owned", false, true},
	} {
		c := sound()
		c.Shards[0].Parts = map[int64]Part{1: {Source: true, Peer: "s2", State: x.from}}
		c.Shards[1].Parts = map[int64]Part{1: {Peer: "s1", State: x.to}}
		if x.open {
			c.Open = []int64{1}
		}
		if got := c.brokenParts(); (len(got) > 0) != x.broken {
			t.Errorf("%+v: %+v", x, got)
		}
	}
}

func TestBrokenClaims(t *testing.T) {
	for want, change := range map[string]func(s1, s2 *Shard){
		"": func(s1, s2 *Shard) { s1.Serves[0], s2.Moving[0] = 0, -1 },
		"64 vnodes of shard s1 are owned by no shard":             func(s1, _ *Shard) { s1.Serves[9] = 0 },
		"2 vnodes of shard s1 are owned by shard s1 and shard s2": func(_, s2 *Shard) { s2.Serves[0] = 3 },
		"1 shard keys of shard s1 are owned by no shard":          func(s1, _ *Shard) { s1.Keys = map[string]Key{"a": {}} },
		"1 shard keys of shard s1 are owned by shard s1, whose overrides are not the map's": func(s1, _ *Shard) {
			s1.Keys = map[string]Key{"a": {Serves: true}}
		},
	} {
		c := sound()
		change(c.Shards[0], c.Shards[1])
		f := c.Faults()
		if got := strings.Join(f.Lasting(f).Texts(), "; "); got != want {
			t.Errorf("%q, want %q", got, want)
		}
		if !f.Lasting(Faults{}).None() {
			t.Errorf("%q counts after one reading", want)
		}
	}
}

func TestOwner(t *testing.T) {
	for _, x := range []struct{ serving, holding, want string }{
		{"", "", "mapped"},
		{"", "a", "a"},
		{"", "a mapped", "mapped"},
		{"", "a b", ""},
		{"a", "", "a"},
		{"a", "a mapped", "a"},
		{"a", "mapped", "mapped"},
		{"a b", "b", "b"},
		{"a mapped", "a", "mapped"},
	} {
		c := Claim{Mapped: "mapped", Serving: strings.Fields(x.serving)}
		if got := c.Owner(strings.Fields(x.holding)); got != x.want {
			t.Errorf("%+v: %q", x, got)
		}
	}
}
