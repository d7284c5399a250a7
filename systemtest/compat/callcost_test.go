package compat

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// BenchmarkVolatileCall compares the processor time of the database for a prepared call of a function that only adds,
// through the port and on a shard itself. With several shards the call is also audited, which has a bound of its own.
func BenchmarkVolatileCall(b *testing.B) {
	const rounds, calls = 7, 2000
	for name, c := range map[string]struct {
		layout costLayout
		bound  float64
	}{
		"plain":    {costLayout{shards: 1, tables: 20}, 11},
		"keyspace": {costLayout{shards: 1, tables: 20, keyspace: true}, 11},
		"audited":  {costLayout{shards: 2, tables: 20, keyspace: true, sharded: true}, 25},
	} {
		b.Run(name, func(b *testing.B) {
			s := startSide(b, buildPresent(b), c.layout)
			execute(b, s.port, "create function plus(int) returns int language sql as 'select $1 + 1'")
			cost := func(conn *pgx.Conn) time.Duration {
				before := s.databaseTime(b)
				for i := range calls {
					_, err := conn.Exec(b.Context(), "select plus($1)", i)
					rig.Must(b, err)
				}
				return (s.databaseTime(b) - before) / calls
			}
			cost(s.port) // the first calls have the catalogs read
			compareRounds(b, rounds, c.bound, func(int) (bare, ours time.Duration) { return cost(s.direct), cost(s.port) })
		})
	}
}
