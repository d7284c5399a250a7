package sql

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/realpg"
	"ringside/internal/rig"
)

// No id is given twice after any restore of the home shard, even if no shard shows it. A mere restart skips none.
func TestIDsThroughRestores(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	c := start(t, plan{
		shards: 2, defaultLimits: true, config: "invalidation: off",
		sharded: map[string]string{"sales": "account", "people": "id", "visits": "id"},
		schema: `create table sales (id bigserial primary key, account bigint not null);
			create table visits (id bigserial primary key);
			create table people (id bigserial primary key, name text)`,
		keyspaces: []string{`{ name: person, pattern: "person:{id:int}", table: people, value: name, ttl: 10m }`},
	})
	away, atHome := c.keysOn(1, 1, 1)[0], c.keysOn(0, 1, 1)[0]
	run := func(name string, test func(idRig)) {
		t.Run(name, func(t *testing.T) { test(idRig{&restoreRig{cluster: c.servers.handle(t)}, away, atHome}) })
	}
	run("restart", idRig.restartPlainly)
	run("failover with many ids uncommitted", idRig.loseManyOpenDraws)
	run("cold copy, only an unused id", idRig.restoreUnderAnUnusedID)
	run("cold copy, another shard is down", idRig.restoreAlone)
	run("dump", func(r idRig) { r.restoreUnseen(r.dump(0, "app")) })
	run("base backup", func(r idRig) { r.restoreUnseen(r.copyFiles(0)) })
}

type idRig struct {
	*restoreRig
	away, atHome int64 // accounts of the second shard and of the first
}

func saleSQL(account int64) string {
	return fmt.Sprintf(`insert into sales (account) values (%d) returning id`, account)
}

// sell returns the id of a new row, as soon as the shards that it needs are available.
func (r idRig) sell(account int64) (id int) {
	r.Helper()
	r.awaitShardServed(0)
	c := connect(r, r.endpoint())
	defer c.close()
	eventually(r, func() error {
		text, err := c.try(saleSQL(account))
		if sqlState(err) == "08006" || sqlState(err) == "53300" {
			return err
		}
		must(r, err)
		id = r.number(text)
		return nil
	})
	return id
}

// nextID returns the last of n ids from RING NEXTID.
func (r idRig) nextID(n int) (id int) {
	r.Helper()
	eventually(r, func() error {
		reply := r.first().try("ring", "nextid", "person", n)
		if !strings.HasPrefix(reply, "[") {
			return fmt.Errorf("RING NEXTID: %s", reply)
		}
		id = r.number(strings.Fields(strings.Trim(reply, "[]"))[n-1])
		return nil
	})
	return id
}

func (r idRig) number(text string) int {
	r.Helper()
	n, err := strconv.Atoi(text)
	must(r, err)
	return n
}

func (r idRig) wantAbove(given, next int) {
	r.Helper()
	if next <= given {
		r.Errorf("got id %d, but those up to %d were given before", next, given)
	}
}

// copyCold stops the home shard cleanly, copies its files, and starts it again.
func (r idRig) copyCold() (restore func()) {
	r.Helper()
	home, dir := r.shards[0], r.admin(0, `show data_directory`)
	must(r, syscall.Kill(home.PID(), syscall.SIGINT))
	<-home.Done()
	tool{}.run(r, "cp", "-a", dir, dir+".cold").succeeded(r)
	must(r, home.Restart(r.Context()))
	return func() {
		must(r, home.Kill())
		must(r, os.RemoveAll(dir))
		must(r, os.Rename(dir+".cold", dir))
		must(r, home.Restart(r.Context()))
	}
}

// restartPlainly reads the sequence itself, since an insert that fails after the restart may use up an id.
func (r idRig) restartPlainly() {
	restart := func(then func()) {
		const position = `select last_value from sales_id_seq`
		before := r.admin(0, position)
		must(r, r.shards[0].Restart(r.Context()))
		then()
		connect(r, r.direct(0, "postgres")).await("t", `select ringside.sequences_raised()`)
		must(r, differ("the sequence", r.admin(0, position), before))
		r.wantAbove(r.number(before), r.sell(r.atHome))
	}
	r.sell(r.away)
	r.stopSidecars()
	restart(r.startSidecars)
	r.awaitViews()
	must(r, r.shards[1].Kill())
	restart(func() {})
	must(r, differ("the first id of an unused sequence", fmt.Sprint(r.nextID(1)), "1"))
	must(r, r.shards[1].Restart(r.Context()))
}

func (r idRig) loseManyOpenDraws() {
	r.sell(r.away)
	pair, bulk, open := r.standbyOf(0, realpg.Asynchronous), connect(r, r.endpoint()), connect(r, r.endpoint())
	pair.Stall()
	var person int
	for range 7 {
		person = r.nextID(10000)
	}
	bulk.exec(`begin`)
	bulk.exec(fmt.Sprintf(`insert into sales (account) select %d from generate_series(1, 70000)`, r.away))
	bulk.exec(`select setval('visits_id_seq', 500000)`) // from here on, the client's own session draws
	visit := r.number(bulk.exec(`insert into visits default values returning id`))
	open.exec(`begin`)
	sale := r.number(open.exec(saleSQL(r.away)))
	pair.Failover()
	r.wantAbove(person, r.nextID(1))
	r.wantAbove(sale, r.sell(r.atHome))
	r.wantAbove(visit, r.number(r.admin(0, `select nextval('visits_id_seq')`)))
	open.exec(`commit`)
}

func (r idRig) restoreUnderAnUnusedID() {
	restore := r.copyCold()
	r.awaitShardServed(0)
	given := r.nextID(1)
	restore()
	r.wantAbove(given, r.nextID(1))
}

func (r idRig) restoreAlone() {
	restore := r.copyCold()
	given := r.sell(r.away)
	must(r, r.shards[1].Kill())
	restore()
	r.awaitShardServed(0)
	_, err := connect(r, r.endpoint()).try(saleSQL(r.atHome))
	must(r, r.shards[1].Restart(r.Context()))
	must(r, differ("the SQLSTATE", sqlState(err), "08006"))
	r.wantAbove(given, r.sell(r.atHome))
}

func (r idRig) restoreUnseen(restore func()) {
	sale, person := r.sell(r.away), r.nextID(1)
	r.stopSidecars()
	restore()
	r.startSidecars()
	r.wantAbove(sale, r.sell(r.atHome))
	r.wantAbove(person, r.nextID(1))
}
