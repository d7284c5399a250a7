package compat

import (
	"fmt"
	"testing"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// BenchmarkDelayAfterDirectDDL compares for how long a cached result outlives DDL that passes no sidecar. Each change
// follows the first hit after a migration, so that it meets the timers of both builds in the same phase.
func BenchmarkDelayAfterDirectDDL(b *testing.B) {
	const (
		rounds = 5
		bound  = 1.02 // the delays are those of timers, and the client polls
		query  = "select answer from v"
		view   = "create or replace view v as select (count(*) + %d)::text answer from t1"
	)
	release, present := startSides(b, costLayout{shards: 1, tables: 200, cached: true})
	for name, change := range map[string]struct{ sql, answer string }{
		"view":   {fmt.Sprintf(view, 1), "1"},
		"revoke": {"revoke select on t1 from app", "42501"},
	} {
		delay := func(b *testing.B, s *costSide) time.Duration {
			execute(b, s.port, fmt.Sprintf(view, 0))
			execute(b, s.port, "grant select on t1 to app")
			hits := s.Metric(resultHits)
			rig.Await(b, "a hit", func() bool { return s.answer(b, query) == "0" && s.Metric(resultHits) > hits })
			execute(b, s.direct, change.sql)
			changed := time.Now()
			for s.answer(b, query) != change.answer { // rig.Await would pause for a tenth of the delay
				if time.Since(changed) > rig.Limit {
					b.Fatalf("%q does not show", change.sql)
				}
				time.Sleep(10 * time.Millisecond)
			}
			return time.Since(changed)
		}
		b.Run(name, func(b *testing.B) {
			compareRounds(b, rounds, bound, func(int) (peer, ours time.Duration) {
				return delay(b, release), delay(b, present)
			})
		})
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
