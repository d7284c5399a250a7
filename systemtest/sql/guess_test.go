package sql

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

const boardsSchema = `
create type state as enum ('open', 'shut');
create table boards (id bigserial primary key, tenant int8 not null, name text, slug text unique,
	token uuid unique, code int unique deferrable, loose int, state state default 'open', n int not null default 0);
create unique index on boards (loose) where loose > 0;
create unique index on boards (name);
create table cards (id int8 primary key, tenant int8 not null, board int8 references boards, title text,
	later int8 references boards deferrable initially deferred, unchecked int8, n int not null default 0);
alter table cards add foreign key (unchecked) references boards not valid;
create table logs (id int8 primary key, tenant int8 not null, n int not null default 0);
create table kept (id int8 primary key, tenant int8 not null, n int not null default 0);
create function nothing() returns trigger language plpgsql as 'begin return null; end';
create function spare() returns trigger language plpgsql as
	'begin update kept set n = n + 1 where tenant = old.tenant and id = old.id; return null; end';
create trigger nothing after update on logs execute function nothing();
create trigger spare before delete on kept for each row execute function spare()`

const (
	everyShard = "s1 s2 s3"
	boardToken = "00000000-0000-4000-8000-00000000000"
)

func startBoards(t *testing.T) tappedCluster {
	c := startTapped(t, plan{schema: boardsSchema, sharded: map[string]string{
		"boards": "tenant", "cards": "tenant", "logs": "tenant", "kept": "tenant",
	}})
	app := c.connect(t)
	for i, tenant := range []string{"$a", "$b", "$c"} {
		app.run(fmt.Sprintf(`insert into boards values (%d, %s, 'b%[1]d', 's%[1]d', '%[3]s%[1]d', %[1]d, %[1]d);
			insert into boards (id, tenant) values (1%[1]d, %[2]s);
			insert into cards values (%[1]d1, %[2]s, %[1]d, 'x', %[1]d, %[1]d), (%[1]d2, %[2]s, %[1]d, 'y', %[1]d, %[1]d);
			insert into logs values (%[1]d, %[2]s); insert into kept values (%[1]d, %[2]s)`, i+1, tenant, boardToken))
	}
	app.run("select setval('boards_id_seq', 1000)")
	return c
}

// warm has the sidecar keep the plan of a statement, which a first execution on all shards does.
func (c tappedClient) warm(sql string, args ...any) {
	c.t.Helper()
	c.run("begin")
	c.run(sql, args...)
	c.run("rollback")
}

// Guards which shards a statement by a unique key goes to. The id 2 is on s2, and 3 on s3.
func TestALookupByAUniqueKeyAsksOneShard(t *testing.T) {
	t.Parallel()
	c := startBoards(t)
	run := func(name string, check func(app tappedClient)) {
		t.Run(name, func(t *testing.T) { check(c.connect(t)) })
	}
	const byID = "select name, state from boards where id = $1 limit 1"

	run("the guess is the row's last shard, or else the client's", func(app tappedClient) {
		app.asks(everyShard, "b1|open", byID, 1)
		app.visit("$b")
		app.asks("s2", "b2|open", byID, 2)
		app.asks(everyShard, "b3|open", byID, 3)
		app.asks("s3", "NULL|open", byID, 13)
		app.asks("s2", "b2|open", byID, 2)
		app.asks("s1", "b1|open", byID, 1)
		app.asks(everyShard, "", byID, 4)
		other := c.connect(app.t)
		other.run(byID, 1)
		other.asks("s3", "b3|open", byID, 3)

		id := app.run("insert into boards (tenant, name) values ($b, 'new') returning id")
		app.visit("$c")
		app.asks("s2", "new|open", byID, id)
	})
	run("the forms of ORMs", func(app tappedClient) {
		for sql, rows := range map[string]string{
			"select name from boards where id = $1":                                                 "b2",
			"select name from boards b where $1::integer = b.id order by b.id limit 1":              "b2",
			"select name from boards where id in ($1) and n >= 0 order by name":                     "b2",
			"select name from boards where id = $1 for update":                                      "b2",
			"select name from boards where id = $1 order by id limit 1 for update":                  "b2",
			"select name from boards where id = $1 offset 1":                                        "",
			"select count(*) from boards where id = $1":                                             "1",
			"select name, now() < clock_timestamp() from boards where id = $1":                      "b2|t",
			"select c.id from boards b left join cards c using (tenant) where b.id = $1 order by 1": "21\n22",
			"update boards set n = n where id = $1":                                                 "",
			"update boards set tenant = tenant + 0, name = 'b2' where id = $1 returning name":       "b2",
			"select title from cards where board = $1 order by title desc":                          "y\nx",
			"select count(*) from cards where later = $1":                                           "2",
			"select count(*) from cards where board = $1 and title = 'z'":                           "0",
			"update cards set n = n + 1 where board = $1 and title = 'x' returning id":              "21",
		} {
			app.warm(sql, 2)
			app.asks("s2", rows, sql, 2)
			literal := strings.ReplaceAll(sql, "$1", "2")
			app.warm(literal)
			app.asks("s2", rows, literal)
		}
		for sql, value := range map[string]string{
			"select name from boards where slug = $1": "s3", "select name from boards where token = $1": boardToken + "3",
			"select name from boards where name = $1 limit 1": "b3",
		} {
			app.warm(sql, value)
			app.visit("$a")
			app.asks("s3", "b3", sql, value)
		}
	})
	run("a write commits on its shard alone", func(app tappedClient) {
		const update, remove = "update cards set n = n + 1 where id = $1", "delete from cards where id = $1"
		app.warm(update, 31)
		app.warm(remove, 31)
		app.run("insert into cards (id, tenant) values (39, $c)")
		app.asks("s3", "", update, 31)
		app.asks("", "", "begin")
		app.asks("s3", "", update, 31)
		app.asks("s3", "", remove, 39)
		app.asks("s3", "", "commit")
		app.asks(everyShard, "", update, 12)
		app.run("begin")
		app.asks(everyShard, "", update, 22)
		app.run("commit")
		app.want("12|1\n22|1\n31|2", "select id, n from cards where id in (12, 22, 31, 39) order by id")
	})
	run("a parent without children", func(app tappedClient) {
		const children = "select id from cards where board = $1"
		app.warm(children, 2)
		app.visit("$b")
		app.asks("s2", "", children, 12)
		app.asks(everyShard, "", children, 11)
		app.asks(everyShard, "", children, 99)
		app.run("grant select on cards, users to other; set role other")
		app.warm(children, 2)
		app.asks("s2", "21\n22", children, 2)
		app.asks(everyShard, "", children, 12)
	})
	run("what one row does not settle goes to all shards", func(app tappedClient) {
		for sql, rows := range map[string]string{
			"select name from boards where code = $1":                                                 "b2",
			"select name from boards where loose = $1":                                                "b2",
			"select name from boards where id = $1::float8":                                           "b2",
			"select name from boards where id = $1 or id = 3 order by 1":                              "b2\nb3",
			"select name from boards where id in ($1, 3) order by 1":                                  "b2\nb3",
			"select max(name) from boards where id = $1":                                              "b2",
			"select count(*) from cards where unchecked = $1":                                         "2",
			"select count(*) from logs l left join kept k on k.tenant = l.tenant and k.id = $1":       "3",
			"select id from logs where id = $1 union all select id from kept where id = 3 order by 1": "2\n3",
			"update logs set n = 1 where id = $1 returning id":                                        "2",
		} {
			app.warm(sql, 2)
			app.visit("$b")
			app.asks(everyShard, rows, sql, 2)
		}
		app.warm("select name from boards where id in (2, 3) order by 1")
		app.asks(everyShard, "b2\nb3", "select name from boards where id in (2, 3) order by 1")

		const deferred = "select id from cards where later = $1 order by id"
		app.warm(deferred, 2)
		app.run("begin; insert into cards (id, tenant, later) values (38, $c, 2)")
		app.want("21\n22\n38", deferred, 2)
		app.run("rollback")
	})
	run("a trigger that skips the row runs once", func(app tappedClient) {
		const remove = "delete from kept where id = $1"
		app.warm(remove, 2)
		app.visit("$b")
		app.run(remove, 2)
		app.run("begin")
		app.visit("$b")
		app.run(remove, 2)
		app.run("commit")
		app.want("2", "select n from kept where id = 2")
	})
	run("a row is found after it has changed its shard", func(app tappedClient) {
		const move = "update boards set tenant = $2::text::int8 where id = $1"
		app.warm(move, 11, c.ids.Replace("$a"))
		app.run(move, 11, c.ids.Replace("$c"))
		app.want(c.ids.Replace("$c"), "select tenant from boards where id = $1", 11)
		app.run(move, 11, c.ids.Replace("$a"))
		app.want("1", "select count(*) from boards where id + 0 = 11")
	})
	run("EXPLAIN", func(app tappedClient) {
		app.want("s1, s2, s3|NULL|one shard is asked first, for a row of public.boards (id)",
			"explain (route) select * from cards where board = 2")
		app.want("s1, s2, s3|NULL|scattered and merged", "explain (route) select * from boards where code = 2")
		app.run("begin isolation level repeatable read")
		app.want("s1, s2, s3|NULL|scattered and merged", "explain (route) select * from cards where board = 2")
		app.run("rollback")
	})
	run("an index that is built concurrently counts once the shards are compared", func(app tappedClient) {
		const build, byN = "create unique index concurrently logs_n on logs (n)", "select id from logs where n = $1 order by 1"
		app.run("update logs set n = 7; insert into logs values (4, $c, 7)")
		app.wantError("23505", build) // on s3, which leaves a valid index on the others
		app.warm(byN, 7)
		app.visit("$b")
		app.asks(everyShard, "1\n2\n3\n4", byN, 7)

		app.run("drop index logs_n")
		app.run("update logs set n = id")
		app.run(build)
		app.warm(byN, 2)
		app.visit("$b")
		app.asks("s2", "2", byN, 2)
	})
	run("an index that holds only within each shard", func(app tappedClient) {
		const bySlug = "select name from boards where slug = $1 order by 1"
		c.First().MustRun("table", "unique", "boards_slug_key", "--per-shard")
		app.run("insert into boards (tenant, name, slug) values ($c, 'twin', 's2')")
		app.warm(bySlug, "s2")
		app.visit("$b")
		app.asks(everyShard, "b2\ntwin", bySlug, "s2")
	})
}

// Guards that a guess neither loses nor doubles a row while rows move, and that wrong ones exhaust no small pool.
func TestLookupsByAUniqueKeyDuringAMove(t *testing.T) {
	t.Parallel()
	const boards, clients = 60, 8
	c := start(t, plan{
		shards: 3, maxConnections: 12, config: "invalidation: off", schema: boardsSchema,
		sharded: map[string]string{"boards": "tenant", "cards": "tenant", "logs": "tenant", "kept": "tenant"},
	})
	admin := connect(t, c.endpoint())
	admin.exec(fmt.Sprintf(`create index on cards (board); create index on cards (later); create index on cards (unchecked);
		insert into boards (id, tenant) select i, i from generate_series(1, %d) i;
		insert into cards (id, tenant, board) select i, i / 2, i / 2 from generate_series(2, %[1]d + 1) i`, boards))
	const onThird = "select count(*) from boards"
	before, seed := c.admin(2, onThird), rig.Seed(t)
	moved, updates := make(chan struct{}), make([]int, clients)
	var all sync.WaitGroup
	for i := range clients {
		app, random := connect(t, c.endpoint()), rand.New(rand.NewPCG(seed, uint64(i)))
		all.Go(func() {
			for done := false; !done; updates[i]++ {
				select {
				case <-moved:
					done = true
				default:
				}
				if err := useBoard(app, 1+random.IntN(boards), boards/2); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	c.First().MustRun("move", "start", "--vnodes", "0-32767", "--to", "s3", "--rate", "60", "--wait")
	close(moved)
	all.Wait()
	sum := 0
	for _, n := range updates {
		sum += n
	}
	admin.want(fmt.Sprint(sum), "select sum(n) from boards")
	if c.admin(2, onThird) == before || countRoutes(c, "shard") == 0 {
		t.Error("no row has moved, or no guess was right")
	}
}

// useBoard reads a board and its cards, and adds 1 to it. The boards up to withCards have two.
func useBoard(app *client, id, withCards int) error {
	cards := ""
	if id <= withCards {
		cards = fmt.Sprintf("%d\n%d", 2*id, 2*id+1)
	}
	for sql, want := range map[string]string{
		"select id from boards where id = $1":                    fmt.Sprint(id),
		"select id from cards where board = $1 order by id":      cards,
		"update boards set n = n + 1 where id = $1 returning id": fmt.Sprint(id),
	} {
		if got, err := app.try(sql, id); got != want || err != nil {
			return fmt.Errorf("%s for %d: got %q, %v", sql, id, got, err)
		}
	}
	return nil
}
