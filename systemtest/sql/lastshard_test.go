package sql

import (
	"fmt"
	"sync"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

const pricesSchema = `create table prices (id int primary key, n int not null); insert into prices values (1, 10);
create table rates (id int primary key, n int not null); insert into rates values (1, 7)`

// Guards that the home shard does not do what the client's last shard can, and that it still does the rest.
func TestTheLastShardReadsReferenceTablesAndParses(t *testing.T) {
	t.Parallel()
	// A copy is read only while the shards' last answers are younger than view_ttl, also on a busy machine.
	c := startTapped(t, plan{schema: pricesSchema, viewTTL: "3s"})
	c.First().MustRun("table", "reference", "prices", "rates", "--wait")
	c.connect(t).run("insert into users (id) values ($a), ($b), ($c)")
	const price = "select n from prices where id = 1"
	run := func(name string, check func(app tappedClient)) {
		t.Run(name, func(t *testing.T) {
			app := c.connect(t)
			app.visit("$b")
			check(app)
		})
	}

	c.connect(t).asks("s1", "10", price)
	run("a read follows the client", func(app tappedClient) {
		app.asks("s2", "10", price)
		rig.Must(app.t, containsAll("the route", app.exec("explain (route) "+price), "s2|NULL|the client's last shard"))
		app.visit("$c")
		app.asks("s1", "", "select from notes")
		app.asks("s3", "10", "select n from prices where id = $1", 1)
		app.visit("$a")
		app.asks("s1", "10", price)
	})
	run("a transaction stays on its shard", func(app tappedClient) {
		app.asks("", "", "begin")
		app.asks("s3", "", "update users set visits = visits + 1 where id = $c")
		app.asks("s3", "10", "select n from prices where n > $1", 0)
		app.asks("s3", "", "commit")
	})
	run("locks, snapshots and own changes are the home shard's", func(app tappedClient) {
		app.asks("s1", "10", price+" for update")
		app.asks("s1", "10", price+" for share")
		app.asks("s1", "(0,1)", "select ctid from prices")
		app.asks("s1", "app", "select current_database() from prices")
		app.asks("s1", "10", "select n from prices left join notes using (id)")
		app.asks("s1", "10", "begin /* ringside: one shard */ isolation level repeatable read; "+price)
		app.run("rollback; begin; update prices set n = 11")
		app.visit("$b")
		app.want("11", price)
		app.run("rollback; create temporary table prices as select 1 as id, 12 as n")
		app.visit("$b")
		app.asks("s1", "12", price)
	})
	run("LOCK keeps the readers of copies out", func(app tappedClient) {
		app.run("set lock_timeout = '100ms'")
		locker := c.connect(app.t)
		locker.asks(everyShard, "", "begin; lock prices")
		rig.Must(app.t, differ("the reader's shard", c.asked(func() { app.wantError("55P03", price) }), "s2"))
		locker.run("rollback")
		locker.asks("s1", "", "begin; lock prices in share mode; rollback")
	})
	run("every acknowledged write is seen", func(app tappedClient) {
		writer := c.connect(app.t)
		for n := range 20 {
			writer.exec("update prices set n = $1", 29-n)
			app.asks("s2", fmt.Sprint(29-n), price)
		}
	})
	run("a Parse in a round of its own", func(app tappedClient) {
		parse := func(want, sql string) {
			app.t.Helper()
			rig.Must(app.t, differ(sql, c.asked(func() {
				_, err := app.PgConn().Prepare(app.t.Context(), "", sql, nil)
				rig.Must(app.t, err)
			}), want))
		}
		for _, start := range []string{"", "begin; update users set visits = 0 where id = $b"} {
			app.run(start)
			parse("s2", "select name from users where id = $1")
			parse("s2", "update users set visits = 1 where name = $1")
			parse("s2", "select n from prices where id = $1")
		}
		app.run("rollback")
		parse("s1", "select from users join notes using (id) where id = $1")
		parse("s1", "select $1::int")
		app.run("create temporary table prices (only_here int)")
		parse("s1", "select only_here from prices")
	})
	run("a detached table is read at home", func(app tappedClient) {
		var reading sync.WaitGroup
		detached := make(chan struct{})
		reading.Go(func() {
			for {
				if rows, err := app.try(price); rows != "10" || err != nil {
					app.t.Errorf("got %q, %v", rows, err)
					return
				}
				select {
				case <-detached:
					return
				default:
				}
			}
		})
		c.First().MustRun("table", "detach", "prices", "--wait")
		close(detached)
		reading.Wait()
		app.asks("s1", "10", price)
	})
	run("a cached result is of the original", func(app tappedClient) {
		// From here on the sidecar also asks the home shard about its clients' settings.
		c.First().MustRun("table", "cache", "rates", "--wait")
		const mover = "set ringside.mover = on; "
		c.admin(1, mover+"update rates set n = -1")
		defer c.admin(1, mover+"update rates set n = 7")
		app.visit("$a")
		reader := resultReader{app.client, c.First()}
		reader.hit("7", "select n from rates where id > $1", 0)
		app.visit("$b")
		app.asks("s1", "7", "select n from rates where id > $1", -1)
		reader.hit("7", "select n from rates where id > $1", -1)
	})
	t.Run("the last shard has stopped", func(t *testing.T) {
		app := c.connect(t)
		app.visit("$c")
		rig.Must(t, c.shards[2].Kill())
		rig.Eventually(t, func() error { // a pooled session may be the first to learn of it
			_, err := c.connect(t).try(c.ids.Replace("select from users where id = $c"))
			return differ("the error", sqlState(err), "08006")
		})
		app.want("7", "select n from rates where random() < 2")
	})
}

// Guards P10 for reads of reference tables, while a write is committed on the home shard and prepared on the others.
func TestACopyThatLagsHidesNothingFromALock(t *testing.T) {
	t.Parallel()
	b := openBankAt(t, false, pricesSchema)
	b.coordinator.MustRun("table", "reference", "prices", "--wait")
	launch := func(s *rig.Sidecar) {
		s.Binary = b.coordinator.Binary
		b.launch(s)
	}
	// By default every read waits, which would hide it if a lock did not make a read wait.
	other := addSidecar(b.cluster, launch, "lock_wait: 60s", "consistent_reads: false")
	byDefault := connect(t, dsn(addSidecar(b.cluster, launch, "lock_wait: 60s").Postgres, "app", "app"))
	for _, s := range b.Sidecars {
		b.order(s, nil, failpoint.Resolver)
	}
	const price = "select n from prices"
	visit := func(shard int) string { return fmt.Sprint("select from accounts where id = ", b.accounts[shard]) }
	on := func(shard int) *client {
		c := connect(t, dsn(other.Postgres, "app", "app"))
		c.exec(visit(shard))
		return c
	}
	plain, rowLocker, advisoryLocker, tableLocker := on(1), on(1), on(1), on(1)
	byDefault.exec(visit(1))
	rowLocker.exec("begin")
	advisoryLocker.exec("begin")
	tableLocker.exec("begin")

	// The writer's locks on s3 end with its branch there. The test completes that one, and leaves s2 prepared.
	writer := connect(t, b.endpoint())
	writer.exec("begin; select pg_advisory_xact_lock(1); update prices set n = 11; " + visit(2) + " for update")
	b.order(b.coordinator, points{failpoint.Decided: holds}, failpoint.Resolver)
	committed := b.commitUntil(writer, failpoint.Decided)
	b.admin(2, fmt.Sprintf("commit prepared '%s'", b.admin(2, "select gid from pg_prepared_xacts")))

	rowLocker.exec(visit(2) + " for update")
	advisoryLocker.exec("select pg_advisory_xact_lock(1)")
	var all sync.WaitGroup
	for _, c := range []*client{rowLocker, advisoryLocker, tableLocker} {
		all.Go(func() {
			sql := visit(1) + "; " + price
			if c == tableLocker {
				sql = "lock prices in share mode; " + sql
			}
			if rows, err := c.try(sql); rows != "11" || err != nil {
				t.Errorf("%s: got %q, %v after the lock", sql, rows, err)
			}
		})
	}
	all.Go(func() {
		if rows, err := byDefault.try(price); rows != "11" || err != nil {
			t.Errorf("got %q, %v without a lock", rows, err)
		}
	})

	// Without consistent_reads, a read without a lock does not wait, and leaves a copy that is in doubt for the original.
	plain.await("11", price)
	rig.Must(t, differ("the prepared branches on s2", b.admin(1, ownPrepared), "1"))

	b.order(b.coordinator, nil)
	all.Wait()
	rig.Must(t, committed())
}
