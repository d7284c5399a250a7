package sql

import (
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

func numbers(n int, format string) string {
	var list strings.Builder
	for i := range n {
		fmt.Fprintf(&list, ","+format, i)
	}
	return list.String()[1:]
}

// Promises P6 and P11.
func TestLargeStatementsShareOneBudget(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, queryWait: "3s", config: "invalidation: off", endpoint: []string{"max_memory: 16MiB", "max_message: 8MiB"},
	})
	w := dial(t, c.endpoint())
	w.query("insert into notes values (1, 'first')")
	w.query("insert into users (id) select generate_series(1, 300); update users set name = repeat('x', 20000)")
	for _, sql := range []string{
		"select count(*) from users where id in (" + numbers(300_000, "%d") + ")",
		"select count(*) from users join (values " + numbers(200_000, "(%d)") + ") v (n) on n = id",
		"select count(*) from users a join users b on a.name = b.name",
	} {
		w.wantRefusal(strings.TrimPrefix(w.query(sql), "Columns(count:20) "), "Error(54000) Ready(I)", "max_memory")
	}

	// A statement that waits for a lock keeps its memory, so a second one finds no room. A small one needs none.
	large := "update notes set body = length($1) where id = 1"
	value := strings.Repeat("x", 4<<20)
	blocker, holder := connect(t, c.direct(0, "app")), dial(t, c.endpoint())
	blocker.exec("begin; select from notes where id = 1 for update")
	holder.send(msgParse("", large), msgBind("", "", value), msgExecute("", 0), msgSync)
	connect(t, c.direct(0, "ringside")).await("1", "select count(*) from pg_locks where not granted")
	rig.Must(t, differ("a small statement", w.query("select 1"), selectedOne))
	w.send(msgParse("", large), msgBind("", "", value), msgExecute("", 0), msgSync)
	w.wantRefusal(w.until(closed), "Fatal(53200) Closed", "max_memory")
	blocker.exec("commit")
	rig.Must(t, differ("the first statement", holder.until("Ready"), "ParseComplete BindComplete Complete(UPDATE 1) Ready(I)"))
	if page := c.First().Page("/metrics"); !strings.Contains(page, "\nringside_sql_memory_bytes 0\n") {
		t.Error("memory is reserved although no statement runs")
	}

	psql := exec.CommandContext(t.Context(), c.postgresTool("psql"), "-X", "-v", "VERBOSITY=verbose", c.endpoint())
	psql.Stdin = strings.NewReader("select '" + strings.Repeat("x", 40<<20) + "';")
	if out, err := psql.CombinedOutput(); err == nil || !strings.Contains(string(out), "54000") {
		t.Errorf("psql, for a message over max_message: %v: %s", err, out)
	}
}

func TestRowsCountAgainstTheBudget(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, config: "invalidation: off", endpoint: []string{"max_memory: 32MiB"},
		schema: "create unique index on users (name); create type pair as (a text, b users)",
	})
	app, away := connect(t, c.endpoint()), c.keysOn(1, 1, 1)[0]
	app.exec("insert into users select i, i from generate_series(1, 100) i")
	const huge, large = "repeat(repeat('x', 1024), 9 << 10)", "repeat(repeat('x', 1024), 1 << 10)"
	for _, sql := range []string{
		"select " + huge + " from users where id + 0 = 1",
		"select " + huge + " from users where id + 0 < 3 order by id",
		"select " + large + " from users order by array[name]", // a window of each shard
		"select " + huge + ", max(name) from users",
		"select id from users order by array[name, repeat('x', 100000)]",
		"copy (select " + huge + " from users where id + 0 = 1) to stdout",
		"update users set visits = 1 where id + 0 = 1 returning " + huge,
	} {
		app.wantError("54000", sql)
		app.exec("begin; savepoint s")
		app.wantError("54000", sql)
		app.exec("rollback to s; commit")
	}
	app.want("0", "select sum(visits) from users")

	// The rows of one shard pass through, also while a unique value is being checked. One with OIDs inside cannot.
	for _, sql := range []string{"select %s from users where id = %d", "update users set name = 'y' where id = %[2]d returning %[1]s"} {
		if got := len(app.exec(fmt.Sprintf(sql, huge, away))); got != 9<<20 {
			t.Errorf("%s: got %d bytes", sql, got)
		}
	}
	nested := fmt.Sprintf("select (%s, u)::pair from users u where id = %d", huge, away)
	err := app.PgConn().ExecParams(t.Context(), nested, nil, nil, nil, []int16{1}).Read().Err
	if err == nil || !strings.Contains(err.Error(), "whose limit is 32 MiB") {
		t.Errorf("a binary record: got %v", err)
	}

	// Together these need three times the budget, and each merge needs a row of both shards at once.
	var running sync.WaitGroup
	for range 12 {
		each := connect(t, c.endpoint())
		running.Go(func() {
			rows, err := each.try("select " + large + " from users where id + 0 <= 8 order by id")
			if got := strings.Count(rows, "x"); err != nil || got != 8<<20 {
				t.Errorf("one of many merges: got %d bytes and %v", got, err)
			}
		})
	}
	running.Wait()
	if reserved := c.First().Metric("ringside_sql_memory_bytes"); reserved != 0 {
		t.Errorf("%v bytes are reserved although no statement runs", reserved)
	}
}

func TestExplainPrintsThePlan(t *testing.T) {
	app := connect(t, twoShards(t).endpoint())
	for sql, want := range map[string][]string{
		"select count(*) from users where name = 'a'":     {"tables: public.users", "part 1 on each shard: ", "add the counts"},
		"select id from users order by id desc limit 3":   {"merge by the last columns: desc nulls first", "limit {literal 1}"},
		"update notes set body = 'a'":                     {"writes: public.notes", "sent as it is"},
		"select name from users group by name for update": nil,
	} {
		got, err := app.try("explain (route, verbose) " + sql)
		if (err != nil) != (want == nil) {
			t.Errorf("%s: got %q, %v", sql, got, err)
		}
		for _, line := range want {
			if !strings.Contains(got, line) {
				t.Errorf("%s: the plan lacks %q:\n%s", sql, line, got)
			}
		}
	}
}
