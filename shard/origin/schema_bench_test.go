package origin

import (
	"testing"

	"ringside/internal/rig"
)

// BenchmarkGuard times an update of 1,000 rows that bypasses ringside. The table has no guard ("none"), the guard of
// `shard attach` ("stored"), or that of `table shard` ("computed").
func BenchmarkGuard(b *testing.B) {
	for _, c := range []struct{ name, setUp string }{
		{"none", `select`},
		{"stored", `select ringside.attach('users', 'id')`},
		{"computed", `select ringside.guard_table('users', 'id')`},
	} {
		b.Run(c.name, func(b *testing.B) {
			f := fixtureAt(b, rig.Postgres(b).Database(b), Config{}, usersTable,
				`insert into users select n, 'x' from generate_series(1, 1000) n`)
			f.exec(c.setUp)
			f.exec(`analyze`)
			for b.Loop() {
				f.exec(`update users set visits = visits + 1`)
			}
		})
	}
}
