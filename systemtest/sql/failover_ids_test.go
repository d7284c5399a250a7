package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// No id is given twice, whatever the home shard has lost of its sequences.
func TestIDsThroughFailover(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, defaultLimits: true, config: "invalidation: off",
		sharded: map[string]string{"sales": "account"},
		schema: `create table sales (id bigserial primary key, account bigint not null);
			create function draw() returns bigint language sql as $$select nextval('sales_id_seq')$$;
			create function next_sale() returns bigint language sql as 'select draw()';
			create table regions (id serial primary key)`,
	})
	rig.Soak(t)
	c.First().MustRun("table", "reference", "regions", "--wait")
	given, away := map[string]bool{}, c.keysOn(1, 1, 1)[0]
	run := func(name string, test func(idLedger)) {
		t.Run(name, func(t *testing.T) { test(idLedger{c.handle(t), given, away}) })
	}
	run("synchronous", idLedger.stallDraws)
	run("uncommitted and unused", idLedger.loseOpenDraws)
	run("no sidecar saw it", idLedger.failOverUnseen)
	run("another shard is down", idLedger.failOverAlone)
}

// idLedger notes every id that a client is given.
type idLedger struct {
	*cluster
	given map[string]bool
	away  int64 // an account of the second shard
}

const nextSaleSQL = `select nextval('sales_id_seq')`

func (l idLedger) insertSQL() string {
	return fmt.Sprintf(`insert into sales (account) values (%d) returning id`, l.away)
}

// draw runs a statement that returns an id n times.
func (l idLedger) draw(c *client, sql string, n int) {
	l.Helper()
	for range n {
		l.note(c.exec(sql))
	}
}

func (l idLedger) note(id string) {
	l.Helper()
	if l.given[id] {
		l.Fatalf("id %s is given twice", id)
	}
	l.given[id] = true
}

// drawInOutage draws once while a shard may still count as down, and then waits for the end of the outage. It returns
// how many ids it was given.
func (l idLedger) drawInOutage(c *client, sql string) int {
	l.Helper()
	id, err := c.try(sql)
	l.awaitAllShardsServed()
	if sqlState(err) == "08006" || sqlState(err) == "53300" {
		return 0
	}
	rig.Must(l, err)
	l.note(id)
	return 1
}

func (l idLedger) stallDraws() {
	pair, c := l.standbyOf(0, realpg.Synchronous), connect(l, l.endpoint())
	l.draw(c, l.insertSQL(), 3)
	pair.Stall()

	admin, answer := connect(l, l.direct(0, "postgres")), make(chan error, 1)
	go func() {
		_, err := c.try(l.insertSQL())
		answer <- err
	}()
	rig.Eventually(l, func() error {
		admin.exec(`select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'`)
		return differ("the answers", fmt.Sprint(len(answer)), "1")
	})
	rig.Must(l, differ("the SQLSTATE after a cancelled wait", sqlState(<-answer), "08006"))
	for range 60 {
		c.wantError("08006", l.insertSQL())
	}
	admin.want("t", `select count(*) < 10 from pg_stat_activity where wait_event = 'SyncRep'`)

	pair.Failover()
	early := l.drawInOutage(c, l.insertSQL())
	l.draw(c, l.insertSQL(), 60-early)
	connect(l, l.direct(1, "app")).want("63", `select count(*) from sales`)
}

func (l idLedger) loseOpenDraws() {
	pair := l.standbyOf(0, realpg.Asynchronous)
	c, open := connect(l, l.endpoint()), connect(l, dsn(l.Sidecars[1].Postgres, "app", "app"))
	pair.Stall()
	l.draw(c, l.insertSQL(), 150)
	l.draw(open, l.insertSQL(), 1)
	open.exec(`begin`)
	l.draw(open, l.insertSQL(), 5)
	l.draw(c, nextSaleSQL, 5)
	const addRegion = `insert into regions default values returning 'region ' || id`
	l.draw(c, addRegion, 1)
	pair.Failover()
	l.drawInOutage(c, addRegion)
	l.draw(c, addRegion, 1)
	l.draw(c, nextSaleSQL, 50)
	open.exec(`commit`)
	l.draw(c, l.insertSQL(), 50)
}

// failOverUnseen also loses far more values than the sequence skips.
func (l idLedger) failOverUnseen() {
	pair, c := l.standbyOf(0, realpg.Asynchronous), connect(l, l.endpoint())
	pair.Stall()
	c.exec(`select setval('sales_id_seq', 50000000)`)
	l.draw(c, l.insertSQL(), 1)
	c.close()
	for _, s := range l.Sidecars {
		s.MustStop()
	}
	pair.Failover()
	l.First().MustStart()
	// A direct writer needs no draw of a sidecar's to come first.
	direct := connect(l, l.direct(0, "app"))
	direct.await("t", `select last_value > 50000001 from sales_id_seq`)
	l.draw(connect(l, l.endpoint()), l.insertSQL(), 1)
}

func (l idLedger) failOverAlone() {
	pair, c := l.standbyOf(0, realpg.Asynchronous), connect(l, l.endpoint())
	pair.Stall()
	l.draw(c, l.insertSQL(), 60)
	rig.Must(l, l.shards[1].Kill())
	pair.Failover()
	l.awaitShardServed(0)
	insert := fmt.Sprintf(`insert into sales (account) values (%d) returning id`, l.keysOn(0, 1, 1)[0])
	for _, sql := range []string{insert, nextSaleSQL, "select next_sale()", "do $$ begin perform draw(); end $$"} {
		rig.Eventually(l, func() error {
			if err := c.wantError("08006", sql); !strings.Contains(err.Message, "s2") {
				return fmt.Errorf("the error does not name the shard that is needed: %w", err)
			}
			return nil
		})
	}
	l.awaitStatusLine("shard s1 gives no ids", true)
	rig.Must(l, l.shards[1].Restart(l.Context()))
	l.drawInOutage(c, insert)
	l.draw(c, insert, 60)
	l.awaitStatusLine("gives no ids", false)
}
