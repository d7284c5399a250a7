package peers

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/membership"
)

// Guards P3 for when_shard_unreachable: serve. The confirmation of s1 has expired a second ago.
func TestWhetherASidecarIsCutOff(t *testing.T) {
	states := map[string]membership.State{"dead": membership.Dead, "left": membership.Left}
	answers := map[string]shardAges{
		"agrees": {"s2": time.Millisecond}, "reaches": {"s1": time.Millisecond}, "reached": {"s1": 1500 * time.Millisecond},
	}
	for peers, want := range map[string]bool{
		"":                   false,
		"agrees agrees":      false,
		"agrees reached":     false,
		"agrees reaches":     true,
		"agrees silent":      false,
		"silent":             true,
		"agrees silent dead": true,
		"dead dead":          true,
		"left left":          false,
		"left left silent":   true,
		"old old silent":     false,
		"old dead dead":      true,

		strings.Repeat("silent ", 100):                              true,
		strings.Repeat("agrees ", 60) + strings.Repeat("dead ", 40): false,
		strings.Repeat("agrees ", 40) + strings.Repeat("dead ", 60): true,
	} {
		members := []membership.Member{{Name: "self", Self: true}}
		for i, kind := range strings.Fields(peers) {
			m := membership.Member{Name: fmt.Sprint(kind, "-", i), State: states[kind]}
			if kind != "old" {
				m.Meta.Revision = revision
			}
			members = append(members, m)
		}
		seed := maphash.MakeSeed()
		e := evidence{roster: roster{}.updated(members)}
		said := map[string]shardAges{}
		witnesses := e.roster.witnesses(seed)
		if len(witnesses) > maxWitnesses || !slices.Equal(witnesses, e.roster.witnesses(seed)) {
			t.Errorf("%q: the witnesses %v are too many, or change", peers, witnesses)
		}
		for _, name := range witnesses {
			if kind, _, _ := strings.Cut(name, "-"); answers[kind] != nil {
				said[name] = answers[kind]
			}
		}
		e.note(shardAges{"s1": time.Second}, len(witnesses), said)
		if reason := e.whyCutOff("s1"); (reason != "") != want {
			t.Errorf("%q: got %q, want %v", peers, reason, want)
		}
	}
}

func TestAPeerStaysLostWhenGossipForgetsIt(t *testing.T) {
	known := roster{}.updated([]membership.Member{{Name: "a2", State: membership.Dead}}).updated(nil)
	if !known.mostlyLost(0, 0) {
		t.Error("it is not lost after gossip has forgotten it")
	}
	known = known.updated([]membership.Member{{Name: "a2", State: membership.Alive}})
	if known.mostlyLost(0, 0) {
		t.Error("it is lost after its return")
	}
}

func TestAPeerThatHasReachedAShardCountsUntilItIsHeard(t *testing.T) {
	var e evidence
	expired := shardAges{"s1": time.Second, "s2": time.Second}
	e.note(expired, 1, map[string]shardAges{"a2": {"s1": time.Millisecond}})
	e.note(expired, 0, nil)
	if e.whyCutOff("s1") == "" || e.whyCutOff("s2") != "" {
		t.Errorf("after the peer has left: %+v", e)
	}
	e.note(shardAges{"s2": time.Second}, 0, nil)
	e.note(expired, 0, nil)
	if reason := e.whyCutOff("s1"); reason != "" {
		t.Errorf("in the next outage: %s", reason)
	}
}

func TestNoPeerIsAskedOnceAllExpiredShardsAreReached(t *testing.T) {
	seed := maphash.MakeSeed()
	e := evidence{roster: roster{"a2": {Name: "a2", Meta: membership.Meta{Revision: revision}}}}
	one, both := shardAges{"s1": time.Second}, shardAges{"s1": time.Second, "s2": time.Second}
	if len(e.witnesses(one, seed)) != 1 {
		t.Error("the first round asks no peer")
	}
	e.note(one, 1, map[string]shardAges{"a2": {"s1": time.Millisecond}})
	if asked := e.witnesses(one, seed); len(asked) != 0 {
		t.Errorf("%v are asked about a shard that a peer has reached", asked)
	}
	if len(e.witnesses(both, seed)) != 1 {
		t.Error("no peer is asked about a second shard")
	}
}
