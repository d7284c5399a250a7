package sql

import (
	"fmt"
	"strings"
	"testing"
)

// Each script gets the same messages from two shards as from one server. {key} and {KEY} are on different shards.
func TestTransactionsAcrossShardsBehaveAsOnOneServer(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, queryWait: "2s", config: "invalidation: off", sharded: map[string]string{"probes": "id"},
		schema: "create table probes (id bigint primary key, n int not null)",
	})
	keys := []int64{c.keysOn(1, 1, 1)[0], c.keysOn(0, 1000, 1)[0]}
	createSingleServer(c, "single").exec("create table probes (id bigint primary key, n int not null)")
	const (
		first, second = "update probes set n = n + 1 where id = {key}", "update probes set n = n + 10 where id = {KEY}"
		all           = "select id, n from probes order by id"
		many          = "select id, g from probes, generate_series(1, 3) g order by "
		reset         = "Q delete from probes; insert into probes values ({key}, 0), ({KEY}, 0)|"
	)
	for _, s := range []script{
		"Q begin|Q " + first + "|Q " + second + "|Q " + all + "|Q commit",
		"Q begin|Q " + first + "|Q " + second + "|Q rollback",
		"Q " + first + "; " + second + "; select 1 / 0",
		"P - " + first + "|B - -|E -|P - " + second + "|B - -|E -|S",
		"P - " + first + "|B - -|E -|P - " + second + "|B - -|E -|P - select 1 / 0|B - -|E -|S",
		"Q begin|Q " + first + "|Q " + second + "|Q select 1 / (n - 1) from probes where id = {key}|Q select 1|Q commit",
		"Q begin|Q " + first + "|Q " + second + "|Q commit and chain|Q " + first + "|Q " + second + "|Q rollback and chain|Q commit",

		// Savepoints hold on a shard that joins later, and on one that is not the current one.
		"Q begin|Q " + first + "|Q savepoint a|Q " + second + "|Q " + first + "|Q rollback to a|Q commit",
		"Q begin|Q " + second + "|Q savepoint a|Q " + first + "|Q release a|Q savepoint a|Q " + second + "|Q rollback to a|Q commit",
		"Q begin|Q " + first + "|Q savepoint a|Q update probes set n = 1 / (n - 1)|Q select 1|Q rollback to a|Q " + second + "|Q commit",
		"Q begin|Q savepoint a|Q savepoint b|Q update probes set n = 5|Q release b|Q " + first + "|Q rollback to a|Q " + second + "|Q commit",

		// So do settings, whatever has made them.
		"Q begin|Q " + first + "|Q set local work_mem = '2MB'|Q select distinct current_setting('work_mem') from probes|Q commit",
		"Q begin|Q select set_config('app.tenant', '7', true) from probes where id = {key}" +
			"|Q select current_setting('app.tenant') from probes where id = {KEY}|Q commit",
		"Q begin|Q do 'begin perform set_config(''app.block'', ''8'', true); set local work_mem = 3000; end'" +
			"|Q select current_setting('app.block'), current_setting('work_mem') from probes where id = {key}|Q commit",
		"Q begin read only|Q " + all + "|Q update probes set n = 1|Q rollback",

		// Portals are fetched in portions, with other statements in between.
		"P - " + many + "g, id|B - -|DP -|E - 2|E - 3|E - 1|E - 1|E - 1|S",
		"P - " + many + "g::text, id|B - -|E - 4|E - 0|S",
		"Q begin|P a " + many + "g, id|B p a|E p 2|S|Q " + first + "|Q " + second + "|E p 2|S|CP p|E p|S|Q rollback",
		"Q begin|P a " + many + "id, g limit 4 offset 1|B p a|B q a|E p 1|E q 2|E p 0|E q 0|S|Q commit",
		"Q begin|P a select g, count(*) from probes, generate_series(1, 3) g group by 1 order by 1|B p a|E p 2|S|E p 2|S|Q commit",
		"Q begin|P - " + many + "1, 2|B - -|E - 1|S|Q select 1|E - 1|S|Q rollback",
		"P - update probes set n = 3 returning n|B - -|E - 1|E - 1|E - 1|S",
		"P - update probes set n = 3|B - -|DP -|E - 1|S",
		"Q begin|P a select n from probes where id = $1|B p a {key}|B q a {KEY}|E p|E q|CP p|CP q|S|Q commit",

		// The errors of a statement are the server's own.
		"Q select nonsense from probes|Q select $1 from probes|Q select id from probes limit -1|Q select id from probes offset -1",
		"P - select id from probes where n > $1|B - - nonsense|E -|S",
		"Q select 1 / n from probes|Q select sum(1 / n) from probes|Q lock probes|Q begin; lock probes; commit",

		"Q begin|Q declare c scroll cursor for " + many + "g desc, id offset 1|Q fetch 2 c|Q " + first + "|Q fetch backward 1 c|Q commit",
		"Q declare c cursor with hold for select count(*) as a, max(n) as a from probes|Q " + first + "|Q fetch c|Q close c",
		"Q declare c cursor for " + all,
	} {
		s = reset + s + "|Q " + all
		want := dial(t, singleServer(c, "single")).play(s, keys)
		if got := dial(t, c.endpoint()).play(s, keys); got != want {
			t.Errorf("%s\nendpoint: %s\n  server: %s", s, got, want)
		}
	}

	a, b := connect(t, c.endpoint()), connect(t, c.endpoint())
	update := func(i int) string { return fmt.Sprintf("update probes set n = n + 1 where id = %d", keys[i]) }
	t.Run("any number of savepoints", func(*testing.T) {
		a.exec("begin; " + update(0))
		a.exec(strings.Repeat("savepoint a; release a;", 2100))
		a.exec(update(1) + "; commit")
	})
	t.Run("a deadlock across shards ends", func(t *testing.T) {
		a.exec("begin; " + update(0))
		b.exec("begin; " + update(1))
		states := make(chan string)
		for i, client := range []*client{b, a} {
			go func() {
				_, err := client.try(update(i))
				_, _ = client.try("rollback") // the state of the update is what counts
				states <- sqlState(err)
			}()
		}
		if got := <-states + <-states; got != "40P01" {
			t.Errorf("the two transactions ended with %q", got)
		}
	})
}
