package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// Faults that other proxies have had across shards. doc.go has the whole list, with these numbers.
func TestFaultsOfPeers(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 3, config: "invalidation: off", settings: map[string]string{"max_prepared_transactions": "20"},
		sharded: map[string]string{"t": "id"},
		schema: `
create table t (id int primary key, name text, x int, g int, s text collate "en-x-icu");
create function asleep(n int) returns int immutable language plpgsql as 'begin perform pg_sleep(600); return n; end'`,
	})
	rig.Soak(t)
	// $a1 and $a2 are ids on the first shard, $b1 and $b2 on the second, $c1 and $c2 on the third.
	var pairs []string
	for shard, letter := range []string{"a", "b", "c"} {
		for i, id := range c.keysOn(shard, 1, 2) {
			pairs = append(pairs, fmt.Sprint("$", letter, i+1), fmt.Sprint(id))
		}
	}
	ids := strings.NewReplacer(pairs...)
	for shard := range c.shards {
		connect(t, c.direct(shard, "ringside")).exec(ids.Replace(`insert into public.t select * from (values
			($a1, 'f', 1, 1, 'Z'), ($a2, 'c', 2, 2, 'a'), ($b1, 'a', 9, 1, 'é'), ($b2, 'e', null, 3, 'B'),
			($c1, 'b', null, 4, '_c'), ($c2, 'd', null, 4, null)) v (id) where `) + ownedHere("id") + `
			on conflict do nothing`)
	}
	run := func(name string, check func(r routingTest)) {
		t.Run(name, func(t *testing.T) {
			r := routingTest{c.handle(t), connect(t, c.endpoint()), ids}
			r.everyForm = true
			check(r)
		})
	}
	lines := func(words string) string { return strings.ReplaceAll(words, " ", "\n") }

	run("1 a sort key that is not returned", func(r routingTest) {
		r.gives(lines("$b1 $c1 $a2 $c2 $b2 $a1"), "select id from t order by name")
	})
	run("2 the place of NULLs", func(r routingTest) {
		r.gives(lines("NULL NULL NULL 1 2 9"), "select x from t order by x nulls first")
		r.gives(lines("1 2 9 NULL NULL NULL"), "select x from t order by x")
		r.gives(lines("NULL NULL NULL 9 2 1"), "select x from t order by x desc")
		r.gives(lines("9 2 1 NULL NULL NULL"), "select x from t order by x desc nulls last")
	})
	run("3 collations", func(r routingTest) {
		r.gives(lines("_c a B é Z NULL"), "select s from t order by s")
		r.gives(lines("B Z _c a é NULL"), `select s from t order by s collate "C"`)
	})
	run("4 LIMIT counts for all shards together", func(r routingTest) {
		r.gives(lines("1 1"), "select 1 from t limit 2")
		r.gives(lines("a b"), "select name from t order by name limit 2")
	})
	run("5 LIMIT and OFFSET are worked out at each Bind", func(r routingTest) {
		const limited = "select name from t order by name limit $1"
		const shifted = "select name from t order by name limit 1 offset $1"
		r.want("a", limited, 1)
		r.want(lines("a b c d e f"), limited, (*int)(nil))
		for offset, name := range []string{"a", "b", "c", "d", "e", "f", ""} {
			r.want(name, shifted, offset)
		}
	})
	run("6 keys on several shards", func(r routingTest) {
		r.gives(lines("a f"), "select name from t where id in ($a1, $b1) order by 1")
		r.gives(lines("a b"), "select name from t where id = $c1 or id = $b1 order by 1")
		r.want(lines("b f"), "select name from t where id = any($1) order by 1", r.fill("{$a1,$c1}"))
		// A shard that can have no rows is not asked, so a lock there holds nothing up.
		third := connect(r.t, r.direct(2, "app"))
		third.exec("begin; lock t")
		r.gives("2", "select count(*) from t where id in ($a1, $b1)")
		r.gives("2", "select count(*) from t where id = $a1 or id = $b1")
		r.want("2", "select count(*) from t where id = any($1)", r.fill("{$a1,$b1}"))
		third.exec("rollback")
	})
	run("7 HAVING sees the whole group", func(r routingTest) {
		r.gives(lines("1 4"), "select g from t group by g having count(*) > 1 order by g")
	})
	run("8 an average with shards that have no value", func(r routingTest) {
		r.gives("4.0000000000000000", "select avg(x) from t")
		r.gives("4.0000000000000000", "select avg(x) from t where g < 4")
		r.gives("NULL", "select avg(x) from t where g > 2")
		r.gives("NULL", "select avg(x) from t where g > 4")
	})
	run("9 a cast of an aggregate", func(r routingTest) {
		rig.Must(r.t, differ("count(*)::int in binary", dial(r.t, r.endpoint()).ask(
			msgParse("", "select count(*)::int from t"), &pgproto3.Bind{ResultFormatCodes: []int16{1}},
			msgDescribe('P', ""), msgExecute("", 0), &pgproto3.Sync{},
		), "ParseComplete BindComplete Columns(count:23) Row(\x00\x00\x00\x06) Complete(SELECT 1) Ready(I)"))
	})
	run("10 a column that depends on the group's key", func(r routingTest) {
		r.gives(lines("$b1|a|9 $c1|b|NULL $a2|c|2"), "select id, name, max(x) from t group by id order by name limit 3")
	})
	run("11 DISTINCT twice in a transaction", func(r routingTest) {
		r.exec("begin")
		for range 2 {
			r.gives(lines("1 2 3 4"), "select distinct g from t order by g")
			r.want(lines("1 2 3 4"), "select distinct g from t where g > $1 order by g", 0)
		}
		r.exec("commit")
	})
	run("13 an UPDATE may repeat the key or change it", func(r routingTest) {
		const save = "update t set id = $1, x = x where id = $2 returning name"
		r.want("a", save, r.fill("$b1"), r.fill("$b1"))
		r.want("a", save, r.keysOn(0, 100, 1)[0], r.fill("$b1"))
		r.exec("update t set id = id + 100")
		r.exec(r.fill("update t set (x, id) = (x, $b1 + 100) where name = 'a'"))
		r.exec("update t set id = id - 100")
		r.gives(lines("$b1 $c1 $a2 $c2 $b2 $a1"), "select id from t order by name")
	})
	run("18 a cancel reaches every shard of a scatter", func(r routingTest) {
		const sleepers = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
		var admins []*client
		for shard := range r.shards {
			admins = append(admins, connect(r.t, r.direct(shard, "ringside")))
		}
		w := dial(r.t, r.endpoint())
		for _, sql := range []string{
			"select asleep(id) from t", "select id from t order by asleep(id)", "select sum(asleep(id)) from t",
		} {
			w.send(msgQuery(sql))
			for _, admin := range admins {
				admin.await("1", sleepers)
			}
			w.cancel()
			if got := w.until("Ready"); !strings.HasSuffix(got, "Error(57014) Ready(I)") {
				r.t.Fatalf("%s, cancelled: %s", sql, got)
			}
			for _, admin := range admins {
				admin.await("0", sleepers)
			}
			rig.Must(r.t, differ("the next statement", w.query("select count(*) from t"),
				"Columns(count:20) Row(6) Complete(SELECT 1) Ready(I)"))
		}
	})
}
