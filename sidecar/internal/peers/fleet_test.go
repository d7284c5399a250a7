package peers

import (
	"testing"

	"ringside/internal/pgpool"
	"ringside/membership"
)

func TestFleetOf(t *testing.T) {
	type members = []membership.Member
	redis := func(name string) membership.Member {
		return membership.Member{Name: name, Meta: membership.Meta{Revision: revision}}
	}
	sql := func(name string) membership.Member {
		return membership.Member{Name: name, Meta: membership.Meta{Revision: revision, SQL: true}}
	}
	dead := sql("a")
	dead.State = membership.Dead
	for name, c := range map[string]struct {
		members members // the first is this sidecar
		rank    int
		want    pgpool.Fleet
	}{
		"alone":            {members{sql("a")}, 0, pgpool.Fleet{Sidecars: 1, SQL: 1}},
		"no SQL port":      {members{redis("b"), redis("a")}, 1, pgpool.Fleet{Sidecars: 2}},
		"SQL comes first":  {members{sql("z"), redis("a"), sql("y")}, 1, pgpool.Fleet{Sidecars: 3, SQL: 2, Reaper: true}},
		"a fourth":         {members{redis("a"), sql("x"), sql("y"), sql("z")}, 3, pgpool.Fleet{Sidecars: 4, SQL: 3}},
		"an older build":   {members{sql("b"), {Name: "a"}}, 0, pgpool.Fleet{Sidecars: 2, SQL: 2}},
		"dead, or frozen?": {members{redis("b"), dead}, 0, pgpool.Fleet{Sidecars: 1, Reaper: true}},
	} {
		c.members[0].Self = true
		if rank, got := sqlRank(c.members), fleetOf(c.members); rank != c.rank || got != c.want {
			t.Errorf("%s: rank %d in %+v, want %d in %+v", name, rank, got, c.rank, c.want)
		}
	}
}
