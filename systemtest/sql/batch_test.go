package sql

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// Guards P3, and that a batch is no flush: other rows stay cached, and no epoch makes their writers wait. Nothing but
// the endpoint invalidates. users has its rows on both shards, so its batches commit in two phases.
func TestABatchIsNoFlush(t *testing.T) {
	t.Parallel()
	const other = 1_000_000 // the id of the rows that no batch changes
	rows := rig.Size(10_000, 100_000)
	c := start(t, plan{sidecars: 2, shards: 2, config: "invalidation: off"})
	a, reader, home := connect(t, c.endpoint()), c.Sidecars[1], connect(t, c.direct(0, "ringside"))
	for shard := range c.shards {
		connect(t, c.direct(shard, "ringside")).await("t", `select count(distinct tgrelid) >= 3 from pg_trigger
where tgname like 'ringside_report_%'`)
	}
	for _, table := range []struct{ name, column, keyspace string }{
		{"notes", "body", "note"}, {"users", "name", "user"},
	} {
		set := func(value, where string) string {
			return fmt.Sprintf("update %s set %s = '%s' where %s;", table.name, table.column, value, where)
		}
		all, untouched := fmt.Sprint("id <= ", rows), fmt.Sprint(table.keyspace, ":", other)
		a.exec(fmt.Sprintf("insert into %s values (%d, 'untouched')", table.name, other))
		rig.Eventually(t, func() error { return freshIsCached(reader, untouched) })
		const epochSQL = "select epoch from ringside.catalog"
		epoch, present := home.exec(epochSQL), rig.NilReply

		for _, step := range []struct{ sql, want string }{
			{fmt.Sprintf("insert into %s select n, 'new' from generate_series(1, %d) n", table.name, rows), "new"},
			{set("updated", all), "updated"},
			{"begin; savepoint a;" + set("undone", all) + "rollback to a;" + set("kept", "id = 1") + "commit", ""},
			{"begin;" + strings.Repeat(set("again", "id = 1"), 1001) + "commit", ""},
			{fmt.Sprintf("alter table %s alter %s set default 'z'", table.name, table.column), ""},
			{"begin;" + set("filled", all) +
				fmt.Sprintf("alter table %s alter %s set not null; commit", table.name, table.column), "filled"},
			{fmt.Sprintf("delete from %s where %s", table.name, all), rig.NilReply},
		} {
			wantRows := func() {
				t.Helper()
				for id := rows; id > 1; id -= rows / 50 {
					reader.Want(present, "GET", table.keyspace+":"+strconv.Itoa(id))
				}
			}
			wantRows() // leaves copies
			if a.exec(step.sql); step.want != "" {
				present = step.want
			}
			wantRows()
			if got := home.exec(epochSQL); got != epoch {
				t.Fatalf("%s: the epoch has gone from %s to %s", step.sql, epoch, got)
			}
		}
		// A change that nothing invalidates shows that the copy is still the first one.
		for shard := range c.shards {
			c.admin(shard, set("changed directly", fmt.Sprint("id = ", other)))
		}
		reader.AwaitReply("untouched", "GET", untouched)
	}
}

// Guards P3 and P11: a batch commits in two phases while a cache server is silent, whose copies nobody gets afterwards.
func TestABatchWhileACacheServerIsSilent(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rows = 10_000
	c := start(t, plan{sidecars: 2, shards: 2, config: "invalidation: off"})
	a := connect(t, c.endpoint())
	wantRows := func(name string) {
		t.Helper()
		for id := rows; id > 0; id -= rows / 50 {
			c.Sidecars[1].Want(name, "GET", fmt.Sprint("user:", id))
		}
	}
	a.exec(fmt.Sprintf("insert into users select n, 'old' from generate_series(1, %d) n", rows))
	rig.Eventually(t, func() error { return freshIsCached(c.Sidecars[1], "user:1") })
	wantRows("old")
	rig.Must(t, syscall.Kill(c.caches[0].PID(), syscall.SIGSTOP))
	_, err := a.try("update users set name = 'new'")
	rig.Must(t, errors.Join(err, syscall.Kill(c.caches[0].PID(), syscall.SIGCONT)))
	wantRows("new")
}

// Guards P3 and P10: another sidecar completes a batch whose coordinator has died after the decision, by its keys.
func TestABatchOutlivesItsCoordinator(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	b := openBank(t)
	const rows = 30_000
	a := connect(t, b.endpoint())
	a.exec(fmt.Sprintf("insert into accounts select n, 1 from generate_series(1001, %d) n", 1000+rows))
	keys := func(each func(key string)) {
		for id := 1000 + rows; id > 1000; id -= rows / 50 {
			each(fmt.Sprint("account:", id))
		}
	}
	keys(func(key string) { b.survivor.Want("1", "GET", key) })
	const epochSQL = "select epoch from ringside.catalog"
	epoch := b.admin(0, epochSQL)

	b.order(b.coordinator, points{failpoint.Decided: dies}, failpoint.Poison) // as if Redis had evicted the poison
	if _, err := a.try("update accounts set balance = 2 where id > 1000"); err == nil {
		t.Fatal("the coordinator has answered")
	}
	b.awaitNoDecision()
	keys(func(key string) { b.survivor.Want("2", "GET", key) })
	if got := b.admin(0, epochSQL); got != epoch {
		t.Errorf("the epoch has gone from %s to %s", epoch, got)
	}
}
