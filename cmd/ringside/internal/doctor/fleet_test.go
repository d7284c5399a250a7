package doctor

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/config"
)

func TestFleetBudget(t *testing.T) {
	for _, c := range []struct {
		sidecars, users int
		pooled          bool
		want            int
	}{
		{1, 0, false, 1}, {1, 1, false, 3}, {30, 1, false, 63}, {60, 0, false, 63}, {10, 2, false, 31},
		{1000, 0, true, 1}, {3, 2, true, 7}, {1000, 1, false, 2008},
	} {
		if got := fleetBudget(c.sidecars, c.users, c.pooled); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// Guards P12: only a budget that the pollers alone can exhaust earns a warning.
func TestIdleSidecarsEarnNoWarning(t *testing.T) {
	for budget, want := range map[int]Level{4: Warning, 20: Note} {
		f := wellFacts(t)
		f.sidecars, f.cfg.Postgres = 200, &config.Postgres{Users: make([]config.PostgresUser, 1)}
		onBoth(func(db *database) { db.budget = budget })(f)
		all := f.judge().Findings
		at := slices.IndexFunc(all, func(found Finding) bool { return found.Kind == "fleet" })
		if at < 0 || all[at].Level != want {
			t.Errorf("with a budget of %d: %+v", budget, all)
		}
	}
}

func TestWhatAFleetNeeds(t *testing.T) {
	for _, c := range []struct {
		sidecars    int
		sql, pooled bool
		want        []string
	}{
		{9, true, false, []string{"the budget suffices for 9 sidecars", "about 8 small statements", "about 72 connections"}},
		{12, true, false, []string{"suffices for 9 that are busy at once", "take turns unless it is 25",
			"ringside shard set s2 --max-connections 25"}},
		{100, true, false, []string{"max_connections from 40 to 229", "put PgBouncer", "behind a Service",
			"direct_dsn: ", "max_client_conn must be at least 400"}},
		{100, true, true, []string{"remove postgres: from the sidecars"}},
		{100, false, true, []string{"suffices for 100", "s1: the pooler's max_client_conn must be at least 800"}},
	} {
		f := wellFacts(t)
		if f.sidecars = c.sidecars; c.sql {
			f.cfg.Postgres = &config.Postgres{Users: make([]config.PostgresUser, 1)}
		}
		onBoth(func(db *database) { db.pooled = c.pooled })(f)
		var text strings.Builder
		rig.Must(t, f.judge().WriteText(&text))
		if got := strings.Join(strings.Fields(text.String()), " "); !rig.ContainsAll(got, c.want...) {
			t.Errorf("%+v:\n%s", c, &text)
		}
	}
}
