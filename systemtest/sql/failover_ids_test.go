package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/realpg"
	"ringside/internal/rig"
)

// No id is given twice, whatever the home shard has lost of its sequences.
func TestIDsThroughFailover(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, defaultLimits: true, config: "invalidation: off",
		sharded: map[string]string{"sales": "account"},
		schema: `create table sales (id bigserial primary key, account bigint not null);
			create function draw() returns bigint language sql as $$select nextval('sales_id_seq')$$;
			create function next_sale() returns bigint language sql as 'select draw()';
			create table regions (id serial primary key)`,
	})
	c.first().mustRun("table", "reference", "regions", "--wait")
	given, away := map[string]bool{}, c.keysOn(1, 1, 1)[0]
	run := func(name string, test func(idLedger)) {
		t.Run(name, func(t *testing.T) { test(idLedger{c.servers.handle(t), given, away}) })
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

// draw runs a statement that returns an id n times. It repeats one that has failed because a shard was unavailable.
func (l idLedger) draw(c *client, sql string, n int) {
	l.Helper()
	for range n {
		eventually(l, func() error {
			id, err := c.try(sql)
			if sqlState(err) == "08006" || sqlState(err) == "53300" {
				return err
			}
			if must(l, err); l.given[id] {
				l.Fatalf("%s: id %s is given twice", sql, id)
			}
			l.given[id] = true
			return nil
		})
	}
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
	eventually(l, func() error {
		admin.exec(`select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'`)
		return differ("the answers", fmt.Sprint(len(answer)), "1")
	})
	must(l, differ("the SQLSTATE after a cancelled wait", sqlState(<-answer), "08006"))
	for range 60 {
		c.wantError("08006", l.insertSQL())
	}
	admin.want("t", `select count(*) < 10 from pg_stat_activity where wait_event = 'SyncRep'`)

	pair.Failover()
	l.draw(c, l.insertSQL(), 60)
	connect(l, l.direct(1, "app")).want("63", `select count(*) from sales`)
}

func (l idLedger) loseOpenDraws() {
	pair := l.standbyOf(0, realpg.Asynchronous)
	c, open := connect(l, l.endpoint()), connect(l, l.sidecars[1].dsn("app", "app"))
	pair.Stall()
	l.draw(c, l.insertSQL(), 150)
	l.draw(open, l.insertSQL(), 1)
	open.exec(`begin`)
	l.draw(open, l.insertSQL(), 5)
	l.draw(c, nextSaleSQL, 5)
	const addRegion = `insert into regions default values returning 'region ' || id`
	l.draw(c, addRegion, 1)
	pair.Failover()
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
	for _, s := range l.sidecars {
		must(l, s.Stop())
	}
	pair.Failover()
	must(l, l.first().Start(l.Context()))
	// A direct writer needs no draw of a sidecar's to come first.
	direct := connect(l, l.direct(0, "app"))
	direct.await("t", `select last_value > 50000001 from sales_id_seq`)
	l.draw(connect(l, l.endpoint()), l.insertSQL(), 1)
}

func (l idLedger) failOverAlone() {
	pair, c := l.standbyOf(0, realpg.Asynchronous), connect(l, l.endpoint())
	pair.Stall()
	l.draw(c, l.insertSQL(), 60)
	must(l, l.shards[1].Kill())
	pair.Failover()
	l.awaitShardServed(0)
	insert := fmt.Sprintf(`insert into sales (account) values (%d) returning id`, l.keysOn(0, 1, 1)[0])
	for _, sql := range []string{insert, nextSaleSQL, "select next_sale()", "do $$ begin perform draw(); end $$"} {
		eventually(l, func() error {
			if err := c.wantError("08006", sql); !strings.Contains(err.Message, "s2") {
				return fmt.Errorf("the error does not name the shard that is needed: %w", err)
			}
			return nil
		})
	}
	l.first().awaitStatusLine("shard s1 gives no ids", true)
	must(l, l.shards[1].Restart(l.Context()))
	l.draw(c, insert, 60)
	l.first().awaitStatusLine("gives no ids", false)
}
