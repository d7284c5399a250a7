package guest

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// indexesOf lists the indexes of a table on each shard, valid or not.
func (c *cluster) indexesOf(table string) string {
	c.t.Helper()
	var all []string
	for _, d := range c.databases {
		all = append(all, d.query(`select string_agg(indexname, ' ' order by indexname) from pg_indexes where tablename = $1`,
			table))
	}
	return strings.Join(all, ", ")
}

// Guards P9: when a command has ended, the application's tools find only the indexes that they have made.
func TestNoIndexStaysOnAShardedTable(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rows, own = 16_000, "counters_pkey, counters_pkey"
	c := startWithRowsAtHome(t, plan{}, rows)
	a, home := c.first(), c.databases[0]
	want := func(when, indexes string) {
		t.Helper()
		if got := c.indexesOf("counters"); got != indexes {
			t.Fatalf("%s the indexes are %s, want %s", when, got, indexes)
		}
	}

	a.MustRun("table", "shard", "counters", "--by", "id", "--wait")
	want("after the distribution", own)
	a.wantTable("public.counters", "sharded", "ready")
	c.wantSpread("counters", rows)

	// The sidecar is killed while its build waits for a transaction, and the move goes on after its restart.
	writer := home.hold("lock table counters in row exclusive mode")
	a.MustRun("move", "start", "--vnodes", "0-8191", "--to", "s2")
	rig.Await(t, "the build waits", func() bool {
		return strings.Contains(a.Page("/moves"), "builds an index on table public.counters, and waits for process")
	})
	rig.Must(t, a.Kill())
	want("after the kill", "counters_pkey counters_ringside_idx, counters_pkey")
	writer()
	a.MustStart()
	rig.Await(t, "the move has ended", func() bool {
		return home.query(`select count(*)::text from ringside.owner where vnode < 8192 and state <> 'moved'`) == "0" &&
			c.indexesOf("counters") == own
	})
	c.wantSpread("counters", rows)

	a.MustRun("move", "start", "--vnodes", "0-8191", "--to", "s1", "--wait")
	want("after a move", own)
	c.wantSpread("counters", rows)
}
