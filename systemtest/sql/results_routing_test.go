package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// Guards P3: routing may be late after direct DDL, but no answer of an outdated route is stored as a result of the new
// definitions. Routing reads the system catalogs at most once a second, so it would be behind in most of the rounds.
func TestNoResultOutlastsAnOutdatedRoute(t *testing.T) {
	t.Parallel()
	const rounds = 4
	p := resultsPlan(1, 2)
	cached := "notes"
	for i := range rounds {
		p.schema += fmt.Sprintf("; create table attached%d (id bigint primary key)", i)
		cached += fmt.Sprintf(", attached%d", i)
	}
	p.endpoint = []string{"cached_tables: [" + cached + "]"}
	c := start(t, p)
	r := newResultReader(t, c.First(), "app")
	onSecondShard := c.keysOn(1, 1, 1)[0]
	for i := range rounds {
		for shard := range c.shards {
			c.admin(shard, fmt.Sprintf("select ringside.attach('attached%d', 'id')", i))
		}
		c.admin(1, fmt.Sprintf("insert into attached%d values (%d)", i, onSecondShard))
		// A migration of a home table has the result cache read the catalogs at once, and routing only later.
		r.exec(fmt.Sprintf("alter table notes add added%d int", i))

		count := fmt.Sprintf("select count(*) from attached%d", i)
		var rows string
		rig.Await(t, "a hit of "+count, func() bool {
			before := resultHits(r.sidecar)
			rows = r.exec(count)
			return resultHits(r.sidecar) > before
		})
		if rows != "1" {
			t.Errorf("%s: the cached result is %s, want 1", count, rows)
		}
	}
}
