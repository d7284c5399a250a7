package reconcile

import (
	"testing"
	"time"

	"ringside/membership"
)

// member returns a member that has been in its state for age seconds.
func member(name string, state membership.State, age int, votes ...string) membership.Member {
	return membership.Member{Name: name, State: state, Since: t0.Add(-time.Duration(age) * time.Second), Votes: votes}
}

// A sidecar that is cut off must not soon become a majority of one.
func TestMajority(t *testing.T) {
	type members = []membership.Member
	const alive, dead, left = membership.Alive, membership.Dead, membership.Left
	for _, test := range []struct {
		name      string
		members   members
		minVoters int
		needed    int
		agreed    bool // that c1 is down
	}{
		{"alone", members{member("a", alive, 9, "c1")}, 1, 1, true},
		{"alone, and others are looked for", members{member("a", alive, 9, "c1")}, 2, 2, false},
		{"one of two", members{member("a", alive, 9, "c1"), member("b", alive, 9)}, 1, 2, false},
		{"both", members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1", "c2")}, 1, 2, true},
		{"two of three", members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1"), member("c", alive, 9)}, 1, 2, true},
		{"two of four",
			members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1"), member("c", alive, 9),
				member("d", alive, 9)}, 1, 3, false},
		{"against another server", members{member("a", alive, 9, "c2")}, 1, 1, false},
		{"cut off from two just now",
			members{member("a", alive, 9, "c1"), member("b", dead, 59), member("c", dead, 0)}, 1, 2, false},
		{"cut off from two long ago",
			members{member("a", alive, 9, "c1"), member("b", dead, 60), member("c", dead, 90)}, 1, 1, true},
		{"the others have left", members{member("a", alive, 9, "c1"), member("b", left, 1), member("c", left, 1)}, 1, 1, true},
		{"the dead do not vote",
			members{member("a", alive, 9), member("b", dead, 1, "c1"), member("c", dead, 1, "c1")}, 1, 2, false},
		{"one of three has died",
			members{member("a", alive, 9, "c1"), member("b", alive, 9, "c1"), member("c", dead, 1)}, 1, 2, true},
		{"no members", nil, 1, 1, false},
	} {
		tally := countVotes(test.members, t0, test.minVoters)
		if tally.Needed() != test.needed || tally.majority("c1") != test.agreed {
			t.Errorf("%s: needed %d, agreed %v; want %d, %v",
				test.name, tally.Needed(), tally.majority("c1"), test.needed, test.agreed)
		}
	}
}

func TestRank(t *testing.T) {
	tally := countVotes([]membership.Member{
		member("c", membership.Alive, 9), member("a", membership.Alive, 9, "c1"),
		member("b", membership.Alive, 9), member("0", membership.Dead, 9),
	}, t0, 1)
	for _, test := range []struct {
		self    string
		servers []string
		want    int
	}{
		{"a", nil, 0}, {"b", nil, 1}, {"c", nil, 2}, {"0", nil, -1},
		{"a", []string{"c1"}, -1}, {"b", []string{"c1"}, 0}, {"c", []string{"c2", "c1"}, 1}, {"a", []string{"c2"}, 0},
	} {
		if got := tally.rank(test.self, test.servers...); got != test.want {
			t.Errorf("%s for %q: %d, want %d", test.self, test.servers, got, test.want)
		}
	}
	for _, test := range []struct {
		rank    int
		pending time.Duration
		want    bool
	}{
		{0, 0, true},
		{1, 0, false}, {1, time.Second - 1, false}, {1, time.Second, true},
		{2, time.Second, false}, {2, 2 * time.Second, true},
		{-1, time.Hour, false},
	} {
		if got := admitTurns.Reached(test.rank, test.pending); got != test.want {
			t.Errorf("rank %d after %v: %v", test.rank, test.pending, got)
		}
	}
}
