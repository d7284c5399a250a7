package operator

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/shard/origin"
)

func TestEachFaultOfAPoolIsReportedOnce(t *testing.T) {
	since := time.Unix(1, 0)
	for name, c := range map[string]struct {
		pool origin.PoolStats
		want []string
	}{
		"an error that has passed": {origin.PoolStats{LastError: "reset"}, nil},
		"down because of its set-up": {origin.PoolStats{DownSince: since, LastError: "no role", SetupError: "no role"},
			[]string{"shard s1 is down: no role"}},
		"down, with a deeper cause": {origin.PoolStats{DownSince: since, LastError: "not set up", SetupError: "no right"},
			[]string{"shard s1 is down: not set up", "the set-up of shard s1 fails: no right"}},
		"up, with a failing upgrade": {origin.PoolStats{LastError: "no right", SetupError: "no right"},
			[]string{"the set-up of shard s1 fails: no right"}},
		"too few slots": {origin.PoolStats{Warning: "raise the budget"}, []string{"shard s1: raise the budget"}},
	} {
		c.pool.Name = "s1"
		if got := poolProblems(c.pool); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyTheFirstSidecarsWithOtherKeyspacesAreNamed(t *testing.T) {
	got := keyspacesProblem("self", strings.Fields("a b c d e f g h i j k l"))
	if !strings.HasPrefix(got, "the keyspaces of a, b, c, d, e, f, g, h, i, j and 2 more differ from those of self") {
		t.Error(got)
	}
}
