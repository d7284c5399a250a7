package compat

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/wait"
)

// A directChange gives a query that has answered "1" another answer.
type directChange struct{ name, setUp, query, change, answer string }

// Each set-up follows the insertion of one row into its table, whose name replaces "$".
var directChanges = []directChange{
	{"view", "create view v$ as select count(*) from $; grant select on v$ to app", "select count::text from v$",
		"create or replace view v$ as select count(*) + 1 as count from $", "2"},
	{"revoke", "", countOf, "revoke select on $ from app", "42501"},
	{"membership", "revoke select on $ from app; grant select on $ to staff; grant staff to app", countOf,
		"revoke staff from app", "42501"},
	{"policy", "", countOf,
		"create policy p on $ using (false); alter table $ enable row level security, force row level security", "0"},
	{"disabled trigger", "", countOf, "alter table $ disable trigger all; insert into $ (id) values (2)", "2"},
	// As Rails loads fixtures, and as pg_restore --data-only --disable-triggers does.
	{"fixtures", "", countOf,
		"alter table $ disable trigger all; insert into $ (id) values (2); alter table $ enable trigger all", "2"},
	// As pg_restore --clean does.
	{"restore", "", countOf, "drop table $; create table $ (id int); alter table $ owner to app", "0"},
	{"dropped partition", "create table part partition of parted default; insert into parted values (1)",
		"select count(*)::text from parted", "drop table part", "0"},
}

const countOf = "select count(*)::text from $"

// BenchmarkDelayAfterDirectDDL measures for how long a cached result outlives DDL that passes no sidecar, in a sidecar
// that does not poll. The rounds meet the timers in different phases. The release has one round, in its worst phase.
func BenchmarkDelayAfterDirectDDL(b *testing.B) {
	const rounds, bound = 4, 1500 * time.Millisecond
	release, present := startSides(b, costLayout{shards: 1, tables: 200, more: wait.Pollers, cached: true})
	for _, s := range []*costSide{release, present} {
		execute(b, s.direct, "create table parted (id int) partition by list (id)")
		execute(b, s.direct, "reset role; set search_path = public; create role staff")
		s.MustRun("table", "cache", "parted", "--wait")
	}
	for i, c := range directChanges {
		b.Run(c.name, func(b *testing.B) {
			peer := release.delayAfter(b, c, fmt.Sprint("t", 10+i), 0)
			var longest time.Duration
			for n := range rounds {
				table := fmt.Sprint("t", 10+i*rounds+n)
				longest = max(longest, present.delayAfter(b, c, table, time.Duration(n)*330*time.Millisecond))
			}
			b.ReportMetric(longest.Seconds(), "s")
			b.Logf("up to %v against %v", longest, peer)
			if longest > bound {
				b.Errorf("it shows after %v, want at most %v", longest, bound)
			}
		})
	}
}

// delayAfter makes a change a while after the first hit, and returns the time until the first query that shows it.
func (s *costSide) delayAfter(b *testing.B, c directChange, table string, while time.Duration) time.Duration {
	on := strings.NewReplacer("$", table).Replace
	query := on(c.query)
	execute(b, s.port, on("insert into $ (id) values (1)"))
	execute(b, s.direct, on(c.setUp))
	hits := s.Metric(resultHits)
	rig.Await(b, "a hit", func() bool { return s.answer(b, query) == "1" && s.Metric(resultHits) > hits })
	time.Sleep(while)
	for statement := range strings.SplitSeq(on(c.change), ";") {
		execute(b, s.direct, statement)
	}
	for changed := time.Now(); ; time.Sleep(10 * time.Millisecond) { // rig.Await would pause for a tenth of the delay
		delay := time.Since(changed)
		if s.answer(b, query) == c.answer {
			return delay
		}
		if delay > rig.Limit {
			b.Fatalf("%q does not show", c.change)
		}
	}
}

// answer returns the one value of a query through the port, or the SQLSTATE of its error.
func (s *costSide) answer(b *testing.B, sql string) (value string) {
	err := s.port.QueryRow(b.Context(), sql).Scan(&value)
	if state := pgcatalog.SQLState(err); state != "" {
		return state
	}
	rig.Must(b, err)
	return value
}
