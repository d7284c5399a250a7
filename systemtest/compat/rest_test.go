package compat

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P4 in a rolling upgrade. A write behind the fence of a shard at rest skips the guard, and a release knows
// nothing of that fence. So the shard itself must keep that release's mover waiting.
func TestTheMoverOfAReleaseWaitsForAFence(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases[1:], func(t *testing.T, release, present *build) {
		c, old := newCluster(t, release, true)
		for _, dsn := range c.shardDSNs {
			query(t, dsn, "create table public.items (tenant text, n int, primary key (tenant, n))")
		}
		c.change(t, release, old, "table", "shard", "items", "--by", "tenant")
		fencing := c.add(t, present)
		if rows := writeDuringMoveOfRelease(t, c, release, fencing, "awaited"); rows != "1" {
			t.Errorf("%s rows of 1 have moved", rows)
		}
		for _, dsn := range c.shardDSNs {
			query(t, dsn, `create or replace function ringside.rest_holder() returns text language sql as 'select null'`)
		}
		if rows := writeDuringMoveOfRelease(t, c, release, fencing, "unawaited"); rows != "0" {
			t.Error("the test passes without the check")
		}
	})
}

// writeDuringMoveOfRelease inserts a row behind the fence, and has the release pin its key to the other shard. It
// commits once the move waits or has ended, and returns how many rows of the key the new owner has in the end.
func writeDuringMoveOfRelease(t *testing.T, c *cluster, release *build, fencing *rig.Sidecar, key string) string {
	const fenced = "ringside_sql_fenced_statements_total"
	home, old := c.shardDSNs[0], c.First()
	from := 1
	if query(t, home, fmt.Sprintf("select count(*)::text from ringside.plain_vnode where vnode = ringside.vnode('%s')",
		key))[0] == "1" {
		from = 0
	}
	tx := rig.Connect(t, fencing.DSN())
	rig.Await(t, "a write is fenced", func() bool {
		before := fencing.Metric(fenced)
		_, err := tx.Exec(t.Context(), "rollback; begin")
		rig.Must(t, err)
		_, err = tx.Exec(t.Context(), fmt.Sprintf("insert into items values ('%s', 1)", key))
		rig.Must(t, err)
		return fencing.Metric(fenced) > before
	})
	// The lease is the release's, however long it has had nothing to do.
	query(t, home, fmt.Sprintf(`create or replace function public.only_release() returns trigger language plpgsql as
$$ begin return case when new.holder = '' or new.holder ^@ '%s' then new end; end $$`, old.Name))
	query(t, home, `create or replace trigger only_release before update on ringside.driver
for each row execute function public.only_release()`)
	c.ask(t, release, old, "override", "set", key, c.Shards[1-from].Name).Succeeds()
	isOver := func() bool {
		return query(t, home, "select count(*)::text from ringside.move_part where state in ('waiting', 'running')")[0] == "0"
	}
	rig.Await(t, "the move waits, or has ended", func() bool {
		status := strings.Join(strings.Fields(c.ask(t, release, old, "move", "status").Stdout), " ")
		return isOver() || strings.Contains(status, "an open transaction (process")
	})
	_, err := tx.Exec(t.Context(), "commit")
	t.Log("COMMIT:", err)
	rig.Await(t, "the move has ended", isOver)
	return query(t, c.shardDSNs[1-from], fmt.Sprintf("select count(*)::text from public.items where tenant = '%s'", key))[0]
}
