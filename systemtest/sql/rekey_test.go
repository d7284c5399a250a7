package sql

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

const rekeyedTables = `
create type shade as enum ('light', 'dark');
create collation caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create domain loose as text collate caseless;
create type pair as (a int, b text);
create table owners (id int primary key, name text);
create table things (
	id int generated always as identity primary key, owner int not null references owners, label varchar(4) unique,
	n int default 7 check (n < 1000), price numeric(6, 1), f float8, span interval, day date, shade shade, pair pair,
	tags int[], doc json, minutes interval minute, twice int generated always as (owner * 2) stored);
create table stock (item int primary key, n int);
create table deliveries (item int, no int, n int, primary key (item, no));
create table words (word varchar(8) primary key, n int);
create table parted (k int, year int, primary key (k, year)) partition by list (year);
create table parted_1 partition of parted for values in (1);
create table parted_2 partition of parted for values in (2);
create table watched (k int primary key);
create function unchanged() returns trigger language plpgsql as 'begin return new; end';
create trigger watch before update on watched for each row execute function unchanged();
create table counters (id int primary key, k int not null, n int not null default 0)`

const rekeyedRows = `
insert into owners select i, 'o' || i from generate_series(1, 30) i;
insert into things (owner, label, n, price, f, span, day, shade, pair, tags, doc)
	select i, 't' || i, i, i / 3.0, 1 / 3.0::float8, '-1 day +2 hours', '2020-02-01', 'dark', '(1,"a,b")', '{1,NULL}', '{"a":  1}'
	from generate_series(1, 12) i;
insert into stock select i, i from generate_series(1, 12) i;
insert into deliveries select i, 1, i from generate_series(7, 20) i;
insert into words select 'w' || i, i from generate_series(1, 9) i;
insert into counters select i, i, i from generate_series(1, 9) i;
insert into parted select i, 1 from generate_series(1, 9) i`

// Promise P10 for an UPDATE of the shard key, and for MERGE.
func TestWritesThatChooseShards(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 3, schema: rekeyedTables, config: "invalidation: off",
		settings:  map[string]string{"max_prepared_transactions": "20"},
		keyspaces: []string{`{ name: stock, pattern: "stock:{item:int}", table: stock, value: n, ttl: 10m, negative_ttl: 10m }`},
		sharded: map[string]string{
			"owners": "id", "things": "owner", "stock": "item", "deliveries": "item", "words": "word", "parted": "k",
			"watched": "k", "counters": "k",
		},
	})
	createSingleServer(c, "single").exec(rekeyedTables + ";" + rekeyedRows)
	connect(t, c.endpoint()).exec(rekeyedRows)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"as one server", rekeyAsOneServer}, {"refusals", rekeyRefusals}, {"the cache", rekeyCachedRow},
		{"a waiting statement follows the row", rekeyUnderWaiter}, {"a shard without the stamp", rekeyWithoutStamp},
		{"no update is lost", rekeyUnderCounters}, {"a late shard keeps its savepoints", rekeyBesideLateShards},
	} {
		t.Run(step.name, func(t *testing.T) { step.run(t, c.handle(t)) })
	}
}

func rekeyAsOneServer(t *testing.T, c *cluster) {
	const upsert = " when matched then update set n = t.n + s.n when not matched then insert values (s.item, s.n)"
	single, app := connect(t, singleServer(c, "single")), connect(t, c.endpoint())
	for _, test := range [][]any{
		{"update things set owner = owner + 10 returning *"},
		{"update things set owner = $1, label = $2 where id = $3 returning id, twice", "20", "new", "3"},
		{"update things set owner = 21 where owner in (1, 2, 3, 4)"},
		{"update things t set (owner, n) = (13.6, 5), price = 1.26, f = f / 7, day = '2021-03-04', shade = 'light', " +
			"pair = row(2, 'x'), tags = '{3}', span = null returning t"},
		{"update counters set k = k + 10, n = default returning *"},
		{"update things set owner = '15', pair = '(3,y)', label = id * 11, n = n + 0.6"},
		{"set local datestyle = 'SQL, DMY'; set local intervalstyle = sql_standard; set local extra_float_digits = -9; " +
			"update things set owner = owner + 10; reset datestyle; reset intervalstyle; reset extra_float_digits"},
		{"update things t set owner = g.owner from (select unnest($1::int[]), unnest($2::int[])) g (id, owner) " +
			"where t.id = g.id returning t.id", "{1,2,3,3,4}", "{22,23,24,24,25}"},
		{"update things set owner = owner + 10, label = 'long' || id"},
		{"update things set owner = owner + 10, n = 1000"},
		{"update things set owner = owner + 100"},
		{"update things set owner = nullif(owner + 10, 15)"},
		{"update things set owner = owner + 10, label = 't1' where id in (2, 3)"},
		{"update owners set id = id + 100 where id > 12 returning *"},
		{"update stock set item = item + 100; update stock set item = item - 99, n = item"},
		{"update stock set item = 1 where item > 1"},
		{"update words set word = n returning word"},
		{"update words set word = 'z' || n || '          '; delete from words where word = any (array['z1      ', 'z2      ', 'z3      '])"},
		{"update words set word = 'too long ' || n"},
		{"update things set owner = owner + 10, minutes = '90', n = 5 returning minutes"},
		{"update parted set k = k + 10, year = 2 returning *"},
		{"savepoint s; update stock set item = item + 100; rollback to s; update stock set n = 0 where n < 5"},

		{"merge into stock t using deliveries s on t.item = s.item" + upsert},
		{"merge into stock t using (select item, sum(n) n from deliveries group by 1) s on s.item = t.item" + upsert},
		{"merge into stock t using deliveries d join owners o on o.id = d.item on t.item = o.id " +
			"when matched and d.n > 9 then delete when not matched and name <> 'o15' then insert (n, item) values (n, d.item)"},
		{"merge into stock t using (values (1, 1), (2, 2), (40, 3), (41, 4), (42, 5), (43.4, 6)) s (item, n) on t.item = s.item" + upsert},
		{"merge into stock t using (select unnest($1::int8[]), unnest($2::int4[])) s (item, n) on t.item = s.item" + upsert,
			"{1,2,3,50,51,52,53}", "{1,2,3,4,5,6,7}"},
		{"merge into stock t using (values (null::int, 1)) s (item, n) on t.item = s.item" + upsert},
		{"merge into stock t using (values (1, 1), (1, 2), (2, 2)) s (item, n) on t.item = s.item" + upsert},
		{"merge into stock t using (values (3), (4), (5)) s (n) on t.n = s.n when matched and s.n = 3 then delete " +
			"when matched then update set item = t.item, n = 0 when not matched then do nothing"},
		{"merge into stock t using (values (1e30), (50), (51), (52)) s (item) on t.item = s.item " +
			"when not matched and s.item < 100 then insert values (s.item)"},
		{"merge into words t using (select 'y' || i || '         ' from generate_series(1, 9) i) s (word) on t.word = s.word " +
			"when not matched then insert (word) values (word)"},
		{"merge into words t using unnest('{w1,w2,x,y,z}'::text[]) s (word) on t.word = s.word " +
			"when matched then delete when not matched then insert (word) values (word)"},
	} {
		sql := test[0].(string)
		answer := func(db *client) string {
			db.exec("begin")
			defer db.exec("rollback")
			rows, err := db.try(sql, test[1:]...)
			if err != nil {
				return sqlState(err)
			}
			lines := strings.Split(rows, "\n")
			slices.Sort(lines)
			for _, table := range []string{"owners", "things", "stock", "words", "parted"} {
				lines = append(lines, db.exec("select t::text collate \"C\" from "+table+" t order by 1"))
			}
			return strings.Join(lines, "\n")
		}
		if err := differ(sql, answer(app), answer(single)); err != nil {
			t.Error(err)
		}
	}
	one, all := dial(t, singleServer(c, "single")), dial(t, c.endpoint())
	for _, sql := range []string{
		"update things set owner = owner + 1", "update things set owner = 30 where id = 5 returning id, owner",
		"merge into stock t using deliveries s on t.item = s.item" + upsert,
		"select id, owner from things order by id",
	} {
		rig.Must(t, differ(sql, all.query(sql), one.query(sql)))
	}
	for shard := range c.shards {
		rig.Must(t, differ("stray rows", c.admin(shard, "select count(*) from things where not ringside.owns_key(owner::text)"), "0"))
	}
}

// A shard that joins a transaction repeats its settings. So it is still before the savepoints when the home shard has
// failed the statement, and the sidecar wants to cancel the other parts.
func rekeyBesideLateShards(t *testing.T, c *cluster) {
	app := connect(t, c.endpoint())
	const begin, slow = "begin", "select set_config('app.note', pg_sleep(0.3)::text, true)"
	app.exec("insert into stock select i, 0 from generate_series(7001, 7020) i")
	for _, sql := range []string{begin, slow, "update stock set item = item + 100 where item > 7000", "commit"} {
		app.exec(sql)
	}
	for _, sql := range []string{begin, slow, "savepoint mine"} {
		app.exec(sql)
	}
	app.wantError("22012", "update stock set n = 1 / n where item > 7000")
	app.exec("rollback to mine")
	app.want("20|7101", "select count(*), min(item) from stock where item > 7000")
	app.exec("commit")
}

func rekeyRefusals(t *testing.T, c *cluster) {
	app, here, there := connect(t, c.endpoint()), c.keysOn(0, 100, 2), c.keysOn(1, 100, 1)[0]
	app.exec(fmt.Sprintf("insert into watched values (%d)", here[0]))
	app.want(fmt.Sprint(here[1]), fmt.Sprintf("update watched set k = %d returning k", here[1]))
	refuses := func(reason, sql string) {
		t.Helper()
		if err := app.wantError("0A000", sql); !strings.Contains(err.Message, reason) || err.Hint == "" {
			t.Errorf("%s: %v, with the hint %q", sql, err, err.Hint)
		}
	}
	refuses("the trigger watch", fmt.Sprintf("update watched set k = %d", there))
	var far int64 // a key of another shard than owner 3's
	for shard := range c.shards {
		if c.admin(shard, "select count(*) from owners where id = 3") == "0" {
			far = c.keysOn(shard, 100, 1)[0]
		}
	}
	refuses("the foreign key things_owner_fkey", fmt.Sprintf("update owners set id = %d where id = 3", far))
	app.exec("alter table stock add constraint unchecked foreign key (item) references owners not valid")
	refuses("NOT VALID", fmt.Sprintf("update stock set item = %d where item = 3", far))
	app.exec("alter table stock drop constraint unchecked")
	refuses("an element of tags", "update things set owner = owner + 1, tags[1] = 0")
	refuses("RETURNING", "update stock set item = item + s.n from (values (100)) s (n) returning s.n")
	refuses("shard key", "merge into stock t using (select 1) s on true when matched then update set item = item + 100")
	refuses("ON equates", "merge into stock t using (select 1 n) s on t.n = s.n when not matched then insert values (s.n)")
	refuses("ON equates", "merge into stock t using deliveries s on t.item = s.item when not matched then insert values (s.n)")
	refuses("nondeterministic collation", "merge into words t using (values ('W1'::loose)) s (word) on t.word = s.word "+
		"when not matched then insert values (s.word)")
	for _, source := range []string{`'w1 '::char(3)`, `'W1' collate "und-x-icu"`} {
		refuses("another type or collation", "merge into words t using (values ("+source+")) s (word) on t.word = s.word "+
			"when not matched then insert values (s.word)")
	}
	for _, test := range []struct{ reason, do, undo string }{
		{"may not move it", "revoke delete on words from app", "grant delete on words to app"},
		{
			"row security", "create policy p on words using (true); alter table words enable row level security, force row level security",
			"alter table words disable row level security",
		},
	} {
		app.exec(test.do)
		refuses(test.reason, "update words set word = n")
		if test.reason == "row security" { // on one server its policies for SELECT would not apply
			refuses("must read the keys", "update words set word = 'one'")
		}
		app.exec(test.undo)
	}
}

func rekeyCachedRow(t *testing.T, c *cluster) {
	app, from, to := connect(t, c.endpoint()), c.keysOn(1, 200, 1)[0], c.keysOn(2, 200, 1)[0]
	app.exec(fmt.Sprintf("insert into stock values (%d, 5)", from))
	redis := c.Sidecars[1].Client
	cached := func() string {
		return fmt.Sprint(redis.Get(t.Context(), fmt.Sprint("stock:", from)).Val(), "|",
			redis.Get(t.Context(), fmt.Sprint("stock:", to)).Val())
	}
	rig.Must(t, differ("before", cached(), "5|"))
	app.exec("update stock set item = $1 where item = $2", to, from)
	rig.Must(t, differ("after", cached(), "|5"))
}

// awaitLockWait returns when a statement waits for a lock on any shard.
func awaitLockWait(c *cluster) {
	const waits = "select count(*) > 0 from pg_stat_activity where wait_event_type = 'Lock'"
	var servers []*client
	for shard := range c.shards {
		servers = append(servers, connect(c, c.direct(shard, "postgres")))
	}
	rig.Await(c, "a statement waits for a lock", func() bool {
		return slices.ContainsFunc(servers, func(server *client) bool { return server.exec(waits) == "t" })
	})
	for _, server := range servers {
		server.close()
	}
}

// tryLater runs a statement in the background. The function returns its rows, or its error.
func tryLater(c *client, sql string) func() string {
	answer := make(chan string, 1)
	go func() {
		rows, err := c.try(sql)
		if err != nil {
			rows = err.Error()
		}
		answer <- rows
	}()
	return func() string { return <-answer }
}

// The transaction has the row's lock before the other statement begins, and changes its key while that one waits.
func rekeyUnderWaiter(t *testing.T, c *cluster) {
	mover, waiter := connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	from, to := c.keysOn(1, 1, 1)[0], c.keysOn(2, 1, 1)[0]
	waiter.exec("set lock_timeout = '1min'")
	for _, sql := range []string{
		"update counters set n = n where id = 1 returning k, n",
		"delete from counters where id = 1 returning k, n",
		"select k, n from counters where id = 1 for update",
		"select k, n from counters where id = 1 limit 1 for update",
		"select k, n from counters order by id limit 1 for update",
		"update counters set k = k + 0 where id = 1 returning k, n",
	} {
		for _, inBlock := range []bool{false, true} {
			mover.exec(fmt.Sprintf("delete from counters; insert into counters values (1, %d, 0)", from))
			mover.exec("begin; update counters set n = 1 where id = 1")
			if inBlock {
				waiter.exec("begin; update stock set n = n where n = 1")
			}
			answer := tryLater(waiter, sql)
			awaitLockWait(c)
			mover.exec("update counters set k = $1 where id = 1", to)
			mover.exec("commit")
			if err := differ(sql, answer(), fmt.Sprint(to, "|1")); err != nil {
				t.Error(err)
			}
			if inBlock {
				waiter.exec("rollback")
			}
		}
	}
}

// A shard that has been added or restored lacks the stamp that the others have.
func rekeyWithoutStamp(t *testing.T, c *cluster) {
	app := connect(t, c.endpoint())
	app.exec("update parted set k = k + 10")
	c.admin(2, "delete from ringside.key_stamp where tbl = 'public.parted'")
	app.want("11", "update parted set year = 2 where k + 0 = 11 returning k")
	const stamp = "select stamp from ringside.key_stamp where tbl = 'public.parted'"
	rig.Must(t, differ("the stamp", c.admin(2, stamp), c.admin(0, stamp)))
}

func rekeyUnderCounters(t *testing.T, c *cluster) {
	app, rounds := connect(t, c.endpoint()), 10
	app.exec("delete from counters; insert into counters values (1, 1, 0), (2, 2, 0)")
	const count, move = "update counters set n = n + 1 where id = %d", "update counters set k = k + 1 where id = %d"
	var wg sync.WaitGroup
	for i, sql := range []string{
		fmt.Sprintf(count, 1), fmt.Sprintf(count, 2), fmt.Sprintf("update counters set n = n + 1, k = k + 1 where id = %d", 1),
		// These two would deadlock if a scattered write kept a lock for which a change of a key waits.
		fmt.Sprintf("begin;"+count+";"+move+";commit", 1, 1), fmt.Sprintf("begin;"+count+";"+move+";commit", 2, 2),
	} {
		client := connect(t, dsn(c.Sidecars[i%2].Postgres, "app", "app"))
		wg.Go(func() {
			for range rounds {
				if _, err := client.try(sql); err != nil {
					t.Errorf("%s: %v", sql, err)
					return
				}
			}
		})
	}
	wg.Wait()
	app.want(fmt.Sprintf("1|%d|%d\n2|%d|%d", 1+2*rounds, 3*rounds, 2+rounds, 2*rounds), "select * from counters order by id")
}

// Promise P10: a write finds a row whose change of shard is committed, but still prepared on its new shard.
func TestWriteFollowsRowAfterSidecarDiesBetweenPhases(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	b := openBank(t)
	mover, to := connect(t, b.endpoint()), b.keysOn(1, 1000, 1)[0]
	b.order(b.survivor, nil, failpoint.Resolver)
	mover.exec("begin")
	mover.exec("update accounts set id = $1, balance = 7 where id = $2", to, b.accounts[0])
	b.order(b.coordinator, points{failpoint.Decided: dies})
	_ = commitLater(mover)() // the connection is lost
	b.awaitDeath(b.coordinator)
	b.writeOrders(b.coordinator, nil, failpoint.Resolver)
	b.Plan.Env = []string{failpoint.Environment + "=" + b.ordersFile(b.coordinator)}
	b.coordinator.MustStart()

	writer := connect(t, b.endpoint())
	writer.exec("set lock_timeout = '1min'")
	answer := tryLater(writer, "update accounts set balance = balance + 1 where balance = 7 returning id, balance")
	awaitLockWait(b.cluster)
	b.order(b.survivor, nil)
	rig.Must(t, differ("the update", answer(), strconv.FormatInt(to, 10)+"|8"))
}
