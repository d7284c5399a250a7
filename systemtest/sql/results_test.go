package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// Guards the promise of docs/guides/caching.md for results: a hit has PostgreSQL's bytes, and is never stale.
func TestCachedResults(t *testing.T) {
	t.Parallel()
	c := start(t, resultsPlan(2, 2)) // the parts count its hits, so they run one after another
	for _, part := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"answers", resultAnswers}, {"settings", resultSettings}, {"several shards", resultsOfShards},
		{"writes", resultWrites}, {"transactions", resultTransactions}, {"refusals", resultRefusals},
		{"tenants", resultsOfTenants},
		{"rights", resultRights}, {"the cost of a write", resultWriteCost}, {"keys", resultKeys},
		{"comments", resultsIgnoreComments}, {"a reload", resultsFollowTheHomeShardsConfiguration},
		{"a late store", resultStoredLate}, {"during a commit", resultDuringACommit},
		{"hanging cache servers", resultWithoutCacheServers}, {"migrations", resultMigrations},
	} {
		t.Run(part.name, func(t *testing.T) {
			h := c.handle(t)
			connect(t, h.endpoint()).exec(`delete from notes; delete from elsewhere.labels; delete from audit;
insert into notes values (1, 'one'), (2, 'two'); insert into labels values (1, 'red'), (1, 'blue'), (2, 'red')`)
			part.run(t, h)
		})
	}
}

const labelCount = "select count(*) from notes n join labels l on l.note = n.id"

func resultAnswers(t *testing.T, c *cluster) {
	w := newTwins(c, c.Sidecars[1], 0, "app")
	for _, sql := range []string{
		labelCount,
		"select * from labelled order by id, label limit 2 offset 1",
		"select label, count(*), array_agg(note order by note) from labels group by 1 order by 1",
		"with red as (select note from labels where label = 'red') select body from notes where id in (table red) order by 1",
		"select id, rank() over (order by body desc) from notes union all select 0, 0 order by 1",
		"select doc, list, f, at, span, raw, net, cash, words, during, at::date, to_char(at, 'Mon') from assorted",
		"select m, doc -> 'a' from assorted",
		"select from notes",
		"select body from notes where body = 'none'",
	} {
		w.hit(msgQuery(sql))
		w.hit(msgsBound(sql, nil, &pgproto3.Bind{})...)
		w.hit(msgsBinary(sql)...)
	}

	const byLabel = "select note from labels where label = $1 order by 1"
	w.same(msgParse("by label", byLabel), msgSync)
	for _, label := range []string{"red", "blue", "green"} {
		w.hit(msgsBound(byLabel, nil, msgBind("", "", label))...)
		w.hit(msgBind("", "by label", label), msgExecute("", 0), msgSync)
		w.hit(msgBind("", "by label", label), msgDescribe('P', ""), msgExecute("", 0), msgSync)
		w.hit(msgBind("", "by label", label), msgExecute("", 1), msgSync)
		w.hit(msgQuery("select note from labels /* " + label + " */ where label = '" + label + "' order by 1"))
	}
	w.same(msgBind("", "by label"), msgExecute("", 0), msgSync) // a parameter is missing

	rig.Await(t, "a hit in a transaction", func() bool {
		w.same(msgQuery("rollback; begin"))
		before := resultHits(w.sidecar)
		w.same(msgBind("", "by label", "red"), msgExecute("", 0), msgSync)
		return resultHits(w.sidecar) > before
	})
	w.same(msgDescribe('P', ""), msgExecute("", 0), msgSync) // the portal of a hit lives on
	w.same(msgBind("", "by label", "red"), msgExecute("", 1), msgSync)
	w.same(msgExecute("", 1), msgSync)
	w.same(msgQuery("commit"))
}

func resultSettings(t *testing.T, c *cluster) {
	const sql = "select at, span, f, raw, (select count(*) from labels) from assorted"
	for _, setting := range []string{
		"application_name = 'x'", "timezone = 'Asia/Tokyo'", "datestyle = 'German'", "intervalstyle = 'iso_8601'",
		"extra_float_digits = -14", "bytea_output = 'escape'", "search_path = elsewhere, public",
	} {
		newTwins(c, c.Sidecars[1], 0, "app", "set "+setting).hit(msgQuery(sql))
	}
}

func resultsOfShards(t *testing.T, c *cluster) {
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	first, second := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	const total, one = "select count(*), sum(visits) from users", "select visits + 1 from users where id = $1"
	r.hit("0|NULL", total)
	writer.exec("insert into users values ($1, 'a', 1), ($2, 'b', 2)", first, second)
	r.hit("2|3", total)
	r.hit("3", one, second)
	writer.exec("update users set visits = 10 where id = $1", second)
	r.hit("2|11", total)
	r.hit("11", one, second)
	writer.exec("update users set visits = visits + 1")
	r.hit("2|13", total)
	c.First().Want("1", "DEL", fmt.Sprint("user:", second))
	r.hit("1|2", total)
}

// Each way to write ends the results at once. The names in brackets are the caches that have missed it.
func resultWrites(t *testing.T, c *cluster) {
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	writer.exec(`create function add_label() returns void language sql as $$ insert into labels values (2, 'hidden') $$;
create function log_spare() returns trigger language plpgsql as $$ begin insert into audit values (tg_op); return null; end $$;
create trigger logged after insert on spare execute function log_spare()`)
	const (
		inSubquery = "select count(*) from notes where id in (select note from labels where label = 'new')"
		inOrder    = "select id from notes order by (select count(*) from labels where note = id) desc, id limit 1"
	)
	for _, step := range []struct{ name, read, before, write, after string }{
		{"a table without a key", labelCount, "3", "insert into labels values (2, 'blue')", "4"},
		{"a qualified name [pgpool]", labelCount, "4", "delete from public.labels where label = 'blue'", "2"},
		{"another schema [pgpool]", "select count(*) from elsewhere.labels", "0",
			"set search_path = elsewhere; insert into labels values (1, 'x'); reset search_path", "1"},
		{"a transaction [pgpool]", labelCount, "2", "begin; insert into labels values (1, 'a'); select 1; commit", "3"},
		{"a savepoint", labelCount, "3",
			"begin; savepoint s; delete from labels; rollback to s; insert into labels values (1, 'b'); commit", "4"},
		{"a subquery [cachalot]", inSubquery, "0", "insert into labels values (2, 'new')", "1"},
		{"a subquery in ORDER BY [cachalot]", inOrder, "1", "insert into labels values (2, 'c'), (2, 'd')", "2"},
		{"a view", "select count(*) from labelled", "7", "delete from labels where label in ('c', 'd')", "5"},
		{"a WITH query", labelCount, "5", "with gone as (delete from labels where label = 'new') select 1", "4"},
		{"a function", labelCount, "4", "select add_label()", "5"},
		{"a DO block", labelCount, "5", "do $$ begin delete from labels where label = 'hidden'; end $$", "4"},
		{"a trigger", "select count(*) from audit", "0", "insert into spare values (1)", "1"},
		{"a cascade", "select count(*) from labels", "4", "delete from notes where id = 1", "1"},
		{"a partition [pgpool]", "select count(*) from parted", "0", "insert into parted_low values (1)", "1"},
		{"its parent", "select count(*) from parted_low", "1", "insert into parted values (2)", "2"},
		{"TRUNCATE", "select count(*) from parted", "2", "truncate parted_low", "0"},
		{"MERGE", "select body from notes order by id", "two",
			"merge into notes using (select 2 id) s on s.id = notes.id when matched then update set body = '2'", "2"},
	} {
		t.Log(step.name)
		r.hit(step.before, step.read)
		writer.exec(step.write)
		r.want(step.after, step.read)
	}

	r.hit("1", labelCount)
	_, err := writer.PgConn().CopyFrom(t.Context(), strings.NewReader("2\tcopied\n"), "copy labels from stdin")
	rig.Must(t, err)
	r.hit("2", labelCount)

	r.hit("2", "select body from notes order by id")
	c.First().Want("OK", "SET", "note:2", "by Redis")
	r.hit("by Redis", "select body from notes order by id")
	r.hit("2", "select count(*) from labels")
	c.First().Want("1", "DEL", "note:2")
	r.want("0", "select count(*) from labels")
}

func resultTransactions(t *testing.T, c *cluster) {
	s := c.Sidecars[1]
	writer, r := connect(t, c.endpoint()), newResultReader(t, s, "app")
	r.hit("3", labelCount)

	// A transaction stops using the cache once a statement could not be judged, as may happen on a busy machine.
	rig.Await(t, "two hits in a transaction", func() bool {
		r.hit("3", labelCount)
		before := resultHits(s)
		r.exec("begin")
		r.want("3", labelCount)
		r.exec("select count(*) from unlisted") // takes a session
		r.want("3", labelCount)
		r.exec("commit")
		return resultHits(s) == before+2
	})
	r.exec("begin")
	r.want("3", labelCount)
	writer.exec("insert into labels values (2, 'a')")
	r.want("4", labelCount)
	r.exec("commit")

	// The transaction sees its own write, and no other client does: neither hit nor fill. [pgpool, cacheops]
	r.exec("begin; insert into labels values (2, 'b')")
	rig.Must(t, differ("in the transaction", r.neverHit(labelCount), "5"))
	other := newResultReader(t, s, "app")
	other.hit("4", labelCount) // stored between the write and its commit
	r.exec("commit")
	other.hit("5", labelCount)
	r.exec("begin; delete from labels")
	r.neverHit(labelCount)
	r.exec("rollback")
	r.hit("5", labelCount)

	for _, opening := range []string{
		"begin isolation level repeatable read", "begin; set transaction isolation level serializable",
		"begin; select from notes for update", "begin; lock labels in share mode", "begin; set search_path = public",
		"begin; select pg_advisory_xact_lock(1)", "begin; select set_config('timezone', lower('Asia/Tokyo'), true)",
	} {
		r.exec(opening)
		r.neverHit(labelCount)
		r.exec("rollback")
	}
	r.exec("set default_transaction_isolation = 'repeatable read'")
	r.exec("begin")
	r.neverHit(labelCount)
	r.exec("rollback; reset default_transaction_isolation")

	r.exec("begin")
	r.wantError("22012", "select 1 / (id - id) from notes")
	r.wantError("25P02", labelCount)
	r.exec("rollback")
}

func resultRefusals(t *testing.T, c *cluster) {
	r := newResultReader(t, c.Sidecars[1], "app")
	r.exec(`create sequence counter; create view stamped as select now(), id from notes;
create function claims_to_be_immutable() returns bigint immutable language sql as 'select count(*) from unlisted'`)
	r.hit("3", labelCount)
	for sql, why := range map[string]string{
		"select now(), id from notes":                            "calls now", // [Hyperdrive]
		"select current_date, id from notes":                     "CURRENT_DATE",
		"select id from assorted where at < 'now'":               "one of the words",
		"select said::timestamptz from assorted":                 "cast text",
		"select * from stamped":                                  "calls now",
		"select random(), id from notes":                         "calls random",
		"select current_setting('timezone'), id from notes":      "calls current_setting",
		"select claims_to_be_immutable(), id from notes":         "calls claims_to_be_immutable",
		"select id from notes for share":                         "",
		"select xmin from notes":                                 "system column",
		"select last_value from counter":                         "sequence",
		"select count(*) from pg_class, notes":                   "system catalog",
		"select count(*) from notes, unlisted":                   "public.unlisted is not a cached table",
		"select 1":                                               "no table",
		"select repeat(body, 30000) from notes":                  "",
		"select count(*) from notes tablesample bernoulli (100)": "TABLESAMPLE",
	} {
		r.neverHit(sql)
		r.awaitRoute(why, sql)
	}
	r.neverHit("select id from assorted where at < $1::text::timestamptz", "tomorrow")

	// A refusal is remembered, and costs the cache servers nothing. [PgCache]
	before := c.Sidecars[1].Metric("ringside_sql_result_misses_total")
	r.neverHit("select random(), id from notes")
	if after := c.Sidecars[1].Metric("ringside_sql_result_misses_total"); after != before {
		t.Errorf("a statement that is not cacheable made %v lookups", after-before)
	}
}

func resultRights(t *testing.T, c *cluster) {
	const denied, sql = "42501", "select count(*) from labelled"
	owner, s := connect(t, c.endpoint()), c.Sidecars[1]
	app, other := newResultReader(t, s, "app"), newResultReader(t, s, "other")
	app.hit("3", sql)
	other.wantError(denied, sql)
	owner.exec("grant select on labelled to other")
	other.hit("3", sql)
	owner.exec("revoke select on labelled from other")
	other.wantError(denied, sql)

	app.hit("3", sql)
	app.exec("set role other")
	app.wantError(denied, sql)
	app.exec("reset role")

	// A change that passes no sidecar shows within seconds.
	for _, change := range []struct{ give, take string }{
		{"grant select on labelled to other", "revoke select on labelled from other"},
		{"create role readers role other; grant select on labelled to readers", "revoke readers from other"},
	} {
		c.admin(0, change.give)
		other.hit("3", sql)
		c.admin(0, change.take)
		rig.Await(t, "the effect of "+change.take, func() bool { _, err := other.try(sql); return sqlState(err) == denied })
	}
}

func resultMigrations(t *testing.T, c *cluster) {
	owner, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	owner.exec("create view tally as select count(*) from labels")
	r.hit("3", "table tally")
	owner.exec("create or replace view tally as select count(*) from audit")
	r.hit("0", "table tally")
	owner.exec("insert into audit values ('x')") // the result depends on the view's new table
	r.hit("1", "table tally")

	r.hit("x", "select * from audit")
	owner.exec("alter table audit add n int default 7")
	r.hit("x|7", "select * from audit")
	owner.exec("do $$ begin execute 'alter table audit drop n'; end $$")
	r.hit("x", "select * from audit")
	owner.exec("create function widen() returns void language sql as 'alter table audit add m int default 8'")
	r.hit("x", "select * from audit")
	owner.exec("select widen()")
	r.hit("x|8", "select * from audit")

	// A new partition has no trigger at first.
	r.hit("0", "select count(*) from parted")
	owner.exec("create table parted_high partition of parted for values from (100) to (200)")
	r.want("0", "select count(*) from parted")
	owner.exec("insert into parted_high values (100)")
	r.hit("1", "select count(*) from parted")
	owner.exec("delete from parted_high")
	r.hit("0", "select count(*) from parted")

	// Another table takes the name, as in a migration that rebuilds a table.
	owner.exec("delete from spare")
	r.hit("0", "select count(*) from spare")
	owner.exec("alter table spare rename to former; create table spare (n int)")
	for _, want := range []string{"1", "2"} {
		owner.exec("insert into spare values (1)")
		r.hit(want, "select count(*) from spare")
		r.want("0", "select count(*) from former")
	}

	// A write of a child shows in its parent, whose trigger it does not fire. [pgpool]
	owner.exec("create table heir () inherits (spare)")
	r.neverHit("select count(*) from spare")
	owner.exec("insert into heir values (1)")
	r.want("3", "select count(*) from spare")

	r.hit("3", labelCount)
	owner.exec("alter table labels disable trigger user")
	r.want("3", labelCount)
	owner.exec("delete from labels")
	r.want("0", labelCount)
	owner.exec("alter table labels enable trigger user")
	r.hit("0", labelCount)
	owner.exec("alter table labels enable row level security")
	r.neverHit(labelCount)
}

// A result of another shard's rows follows the home shard's configuration.
func resultsFollowTheHomeShardsConfiguration(t *testing.T, c *cluster) {
	r, id := newResultReader(t, c.Sidecars[1], "app"), c.keysOn(1, 900, 1)[0]
	r.exec("insert into users (id, name) values ($1, 'a')", id)
	read := fmt.Sprintf("select name::bytea from users where id = %d", id)
	r.hit(`\x61`, read)
	for _, step := range []struct{ change, want string }{
		{"set bytea_output = escape", "a"}, {"reset bytea_output", `\x61`},
	} {
		c.admin(0, "alter system "+step.change)
		c.admin(0, "select pg_reload_conf()")
		rig.Await(t, "the result follows "+step.change, func() bool { return r.exec(read) == step.want })
		r.hit(step.want, read)
	}
}

// Tracing libraries give each statement a comment of its own, and some drivers name every statement.
func resultsIgnoreComments(t *testing.T, c *cluster) {
	w, traces := newTwins(c, c.Sidecars[1], 0, "app"), 0
	for _, form := range []string{
		"select label from labels where note = $1 and label <> 'blue' /*trace=%d*/",
		"select label from labels where note = $1 and label <> 'red' /*trace=%d*/", // the literals do count
		"/*trace=%d*/ select count(*) from labels where note = $1",
		"select max(label) -- trace=%d\nfrom labels where note = $1",
	} {
		rig.Await(t, "a hit under a new comment: "+form, func() bool {
			traces++
			name, before := fmt.Sprint("traced", traces), resultHits(w.sidecar)
			w.same(msgParse(name, fmt.Sprintf(form, traces)), msgSync)
			w.same(msgBind("", name, "1"), msgExecute("", 0), msgSync)
			return resultHits(w.sidecar) > before
		})
	}
}
