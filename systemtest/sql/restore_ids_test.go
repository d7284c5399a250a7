package sql

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// No id is given twice after any restore of the home shard, even if no shard shows it. A mere restart skips none.
func TestIDsThroughRestores(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 2, defaultLimits: true, config: "invalidation: off",
		// On a busy machine, the first sessions after a failover take longer to open than a request waits by default.
		limits:  rig.Limits{"shard_queue_wait": "2s"},
		sharded: map[string]string{"sales": "account", "people": "id", "visits": "id"},
		schema: `create table sales (id bigserial primary key, account bigint not null);
			create table visits (id bigserial primary key);
			create table people (id bigserial primary key, name text)`,
		keyspaces: []string{`{ name: person, pattern: "person:{id:int}", table: people, value: name, ttl: 10m }`},
	})
	rig.Soak(t)
	away, atHome := c.keysOn(1, 1, 1)[0], c.keysOn(0, 1, 1)[0]
	run := func(name string, test func(idCluster)) {
		t.Run(name, func(t *testing.T) { test(idCluster{&restoreCluster{cluster: c.handle(t)}, away, atHome}) })
	}
	run("restart", idCluster.restartPlainly)
	run("failover with many ids uncommitted", idCluster.loseManyOpenDraws)
	run("cold copy, only an unused id", idCluster.restoreUnderAnUnusedID)
	run("cold copy, another shard is down", idCluster.restoreAlone)
	run("dump", func(r idCluster) { r.restoreUnseen(r.dump(0, "app")) })
	run("base backup", func(r idCluster) { r.restoreUnseen(r.copyFiles(0)) })
}

type idCluster struct {
	*restoreCluster
	away, atHome int64 // accounts of the second shard and of the first
}

func saleSQL(account int64) string {
	return fmt.Sprintf(`insert into sales (account) values (%d) returning id`, account)
}

// sell returns the id of a new row.
func (r idCluster) sell(account int64) int {
	r.Helper()
	c := connect(r, r.endpoint())
	defer c.close()
	return r.number(c.exec(saleSQL(account)))
}

// nextID returns the last of n ids from RING NEXTID.
func (r idCluster) nextID(n int) int {
	r.Helper()
	reply := r.First().Try("ring", "nextid", "person", n)
	if !strings.HasPrefix(reply, "[") {
		r.Fatalf("RING NEXTID: %s", reply)
	}
	return r.number(strings.Fields(strings.Trim(reply, "[]"))[n-1])
}

// wantNextIDsAbove draws while the home shard may still count as down, and again when it is served.
func (r idCluster) wantNextIDsAbove(given int) {
	r.Helper()
	if reply := r.First().Try("ring", "nextid", "person"); !strings.HasPrefix(reply, "-") {
		r.wantAbove(given, r.number(reply))
	}
	r.awaitShardServed(0)
	r.wantAbove(given, r.nextID(1))
}

func (r idCluster) number(text string) int {
	r.Helper()
	n, err := strconv.Atoi(text)
	rig.Must(r, err)
	return n
}

func (r idCluster) wantAbove(given, next int) {
	r.Helper()
	if next <= given {
		r.Errorf("got id %d, but those up to %d were given before", next, given)
	}
}

// copyCold stops the home shard cleanly, copies its files, and starts it again.
func (r idCluster) copyCold() (restore func()) {
	r.Helper()
	home, dir := r.shards[0], r.admin(0, `show data_directory`)
	rig.Must(r, syscall.Kill(home.PID(), syscall.SIGINT))
	<-home.Done()
	rig.Command{}.Run(r, "cp", "-a", dir, dir+".cold").Succeeds()
	rig.Must(r, home.Restart(r.Context()))
	r.awaitShardServed(0)
	return func() {
		rig.Must(r, home.Kill())
		rig.Must(r, os.RemoveAll(dir))
		rig.Must(r, os.Rename(dir+".cold", dir))
		rig.Must(r, home.Restart(r.Context()))
	}
}

// restartPlainly reads the sequence itself, since an insert that fails after the restart may use up an id.
func (r idCluster) restartPlainly() {
	restart := func(then func()) {
		const position = `select last_value from sales_id_seq`
		before := r.admin(0, position)
		rig.Must(r, r.shards[0].Restart(r.Context()))
		then()
		connect(r, r.direct(0, "postgres")).await("t", `select ringside.sequences_raised()`)
		rig.Must(r, differ("the sequence", r.admin(0, position), before))
		r.awaitShardServed(0)
		r.wantAbove(r.number(before), r.sell(r.atHome))
	}
	r.sell(r.away)
	r.stopSidecars()
	restart(r.startSidecars)
	r.awaitViews()
	rig.Must(r, r.shards[1].Kill())
	restart(func() {})
	rig.Must(r, differ("the first id of an unused sequence", fmt.Sprint(r.nextID(1)), "1"))
	rig.Must(r, r.shards[1].Restart(r.Context()))
	r.awaitShardServed(1)
}

func (r idCluster) loseManyOpenDraws() {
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
	r.wantNextIDsAbove(person)
	r.wantAbove(sale, r.sell(r.atHome))
	r.wantAbove(visit, r.number(r.admin(0, `select nextval('visits_id_seq')`)))
	open.exec(`commit`)
}

func (r idCluster) restoreUnderAnUnusedID() {
	restore := r.copyCold()
	given := r.nextID(1)
	restore()
	r.wantNextIDsAbove(given)
}

func (r idCluster) restoreAlone() {
	restore := r.copyCold()
	given := r.sell(r.away)
	rig.Must(r, r.shards[1].Kill())
	restore()
	r.awaitShardServed(0)
	_, err := connect(r, r.endpoint()).try(saleSQL(r.atHome))
	rig.Must(r, r.shards[1].Restart(r.Context()))
	r.awaitShardServed(1)
	rig.Must(r, differ("the SQLSTATE", sqlState(err), "08006"))
	r.wantAbove(given, r.sell(r.atHome))
}

func (r idCluster) restoreUnseen(restore func()) {
	sale, person := r.sell(r.away), r.nextID(1)
	r.stopSidecars()
	restore()
	r.startSidecars()
	r.wantAbove(sale, r.sell(r.atHome))
	r.wantAbove(person, r.nextID(1))
}
