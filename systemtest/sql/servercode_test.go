package sql

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// accounts is a cluster of two shards whose tables acct and item are sharded, with 20 rows each. blocked and audit are
// home tables. In statements {A} stands for a key of the home shard, and {B} for one of the other.
type accounts struct {
	*cluster
	port *client
	keys *strings.Replacer
}

const accountTables = `
create table acct (id int primary key, email text, bal int not null default 0);
create table item (id serial primary key, acct int not null references acct on delete cascade, peer int, n int,
	unique (acct, id));
create table event (acct int, day int, primary key (acct, day)) partition by range (day);
create table event_a partition of event for values from (0) to (10);
create table blocked (id int);
create table audit (what text);
create sequence number`

func startAccounts(t *testing.T, keyspaces ...string) *accounts {
	c := start(t, plan{
		shards: 2, schema: accountTables, sharded: map[string]string{"acct": "id", "item": "acct", "event": "acct"},
		config: "invalidation: off", keyspaces: keyspaces,
	})
	a := &accounts{cluster: c, port: connect(t, c.endpoint())}
	a.keys = strings.NewReplacer("{A}", fmt.Sprint(c.keysOn(0, 1, 1)[0]), "{B}", fmt.Sprint(c.keysOn(1, 1, 1)[0]))
	a.port.exec(`insert into acct (id) select generate_series(1, 20); insert into item (acct) select generate_series(1, 20);
		insert into event select generate_series(1, 20), 1; insert into blocked values (1), (2)`)
	return a
}

// with runs a subtest while each shard has some definitions, which are made directly: the port would refuse most.
func (a *accounts) with(t *testing.T, name, definitions, undo string, test func(*accounts)) {
	t.Run(name, func(t *testing.T) {
		own := &accounts{cluster: a.handle(t), port: connect(t, a.endpoint()), keys: a.keys}
		own.directly(definitions)
		defer own.directly(undo)
		test(own)
	})
}

func (a *accounts) directly(sql string) {
	if sql == "" {
		return
	}
	for shard := range a.shards {
		a.admin(shard, "set role app; set search_path = public;"+sql)
	}
	a.port.exec("do $$ begin end $$") // the sidecar reads the catalogs after it, since it may have run DDL
}

func (a *accounts) exec(sql string) string {
	a.Helper()
	return a.port.exec(a.keys.Replace(sql))
}

func (a *accounts) want(rows, sql string) {
	a.Helper()
	a.port.want(rows, a.keys.Replace(sql))
}

// refuses fails unless a statement gets 0A000 with some words.
func (a *accounts) refuses(words, sql string, args ...any) {
	a.Helper()
	if err := a.port.wantError("0A000", a.keys.Replace(sql), args...); !strings.Contains(err.Message, words) || err.Hint == "" {
		a.Errorf("%s: got %q with the hint %q, want %q and a hint", sql, err.Message, err.Hint, words)
	}
}

// Promise P10: code that the server runs gives one server's result, or its statement is refused.
func TestServerCodeIsRightOrRefused(t *testing.T) {
	t.Parallel()
	a := startAccounts(t, `{ name: item, pattern: "item:{acct:int}:{id:int}", shard_by: acct, table: item, value: n, ttl: 1m }`)
	const dropTrigger = "drop function fires cascade"
	fires := func(when, body string) string { return rowTrigger("fires", when+" for each row", body) }

	a.with(t, "defaults", "alter table item alter n set default 9", "alter table item alter n drop default", func(a *accounts) {
		a.want("9", "update item set n = default where acct = {B} returning n")
		a.want("9|1", "update item set (peer, n) = (1, default) where acct = {B} returning n, peer")
		a.exec("update item set n = null, peer = default")
		a.refuses("default id", "update item set (n, id) = (1, default) where acct = {B}")
		a.refuses("default id", "insert into item (id, acct) values ({B}, {B}) on conflict (acct, id) do update set id = default")
	})

	const links = `alter table item add constraint peer foreign key (peer) references acct deferrable;
		alter table event add peer int constraint peer references acct`
	a.with(t, "a foreign key without the shard key", links, "alter table item drop constraint peer; alter table event drop peer",
		func(a *accounts) {
			a.refuses("foreign key peer of item", "insert into item (acct, peer) values ({A}, {B})")
			a.refuses("foreign key peer of item", "update item set peer = {A}")
			a.refuses("foreign key peer of event_a", "update event set peer = {A} where acct = {B}")
			a.exec("begin; set constraints all deferred; update item set peer = {B}")
			a.refuses("foreign key peer of item", "commit")
			a.port.wantError("23503", "insert into item (acct) values (99)")

			a.exec("update event set peer = acct")
			a.port.wantError("23503", "delete from acct where id = 1")
			a.exec("comment on constraint peer on event is 'ringside: local'")
			a.port.wantError("23503", "update event set peer = 99")
		})

	pay := fires("after insert or update on item", `begin update acct set bal = bal + 1 where id = new.peer; return null; end`)
	a.with(t, "a trigger that writes another key", pay, dropTrigger, func(a *accounts) {
		a.refuses("the trigger fires of public.item may use rows of public.acct", "insert into item (acct, peer) values ({A}, {B})")
		a.want("0", "select sum(bal) from acct")
		a.exec("delete from item where acct = {A} and n = 99") // it does not fire for that
		rig.Eventually(a, func() error {
			if out := a.First().Run("status").Stdout; !strings.Contains(out, "the trigger fires of public.item") {
				return fmt.Errorf("status does not name the trigger:\n%s", out)
			}
			return nil
		})
		key := a.keys.Replace("item:{A}:") + a.exec("select id from item where acct = {A}")
		rig.Eventually(a, func() error {
			err := a.First().Client.Set(a.Context(), key, "1", 0).Err()
			if err == nil || !strings.Contains(err.Error(), "the trigger fires of public.item") {
				return fmt.Errorf("a Redis write gives %v", err)
			}
			return nil
		})
		a.exec("update acct set bal = 0; comment on function fires is 'ringside: local'")
		a.exec("insert into item (acct, peer) values ({B}, {B})")
		a.want("1", "select bal from acct where id = {B}")
	})
	audit := fires("after delete on item", `begin insert into audit values ('gone'); return null; end`)
	a.with(t, "a trigger that a cascade reaches", audit, dropTrigger, func(a *accounts) {
		a.refuses("the home table public.audit", "delete from acct where id = {B}")
		a.refuses("the home table public.audit", "delete from acct where bal = 77")
		a.refuses("has used the home table", "/* ringside: key={B} */ delete from acct where id = {B}")
		a.want("1", "begin; delete from acct where id = {A}; select count(*) from audit")
		a.exec("rollback")
	})
	const spreads = `;create function spreads() returns trigger language plpgsql as
			$$ begin execute 'update acct set bal = bal + 1'; return null; end $$;
		create trigger spreads after insert on audit for each row execute function spreads();
		create constraint trigger later after insert on blocked initially deferred for each row execute function fires()`
	a.with(t, "dynamic SQL behind other code", audit+spreads, "drop function fires, spreads cascade", func(a *accounts) {
		const words = "the trigger spreads of public.audit may use any table"
		before := a.exec("select sum(bal) from acct")
		a.refuses("has used the sharded table public.acct", "insert into audit values ('direct')")
		a.refuses(words, "delete from item where acct = {A}")
		a.refuses(words, "delete from acct where id = {A}")
		a.refuses(words, "insert into blocked values (3)")
		a.want(before, "select sum(bal) from acct")
		a.exec("update item set n = n where acct = {A}")
	})
	const homely = `create function homely() returns int language sql stable as $$ select count(*)::int from blocked $$;
		alter table item alter n set default homely()`
	a.with(t, "a default that reads a home table", homely, "drop function homely cascade", func(a *accounts) {
		a.refuses("the default n of public.item", "insert into item (acct) values ({B})")
		a.refuses("the default n of public.item", "update item set n = default where acct = {B}")
		a.want("2", "insert into item (acct) values ({A}) returning n")
		a.want("5", "insert into item (acct, n) values ({B}, 5) returning n")
	})
	const unnamed = `create function homely() returns int language sql stable as $$ select count(*)::int from blocked $$;
		create function plus(int, int) returns int language sql stable as 'select $1 + $2 + homely()';
		create operator ### (function = plus, leftarg = int, rightarg = int);
		create type pair as (a int, b int);
		create function paired(int) returns pair language sql stable as 'select $1, homely()';
		create cast (int as pair) with function paired;
		create function bonus(acct) returns int language sql stable as 'select homely()';
		create domain small as int check (value < homely() + 5); create domain derived as small;
		create domain plain as int; alter table acct add level plain default 6;
		alter table event add constraint early check (day < homely()) not valid`
	const dropUnnamed = `drop function homely, plus, paired, bonus cascade; drop type pair, small, plain cascade;
		alter table blocked drop if exists c; alter table item drop if exists smallest`
	a.with(t, "migrations that run code without naming it", unnamed, dropUnnamed, func(a *accounts) {
		before := a.exec("select sum(bal) from acct")
		for _, sql := range []string{
			"alter table acct alter bal type int using bal ### 1",
			"alter table acct alter bal type int using (bal::pair).b",
			"alter table acct alter bal type int using acct.bonus",
			"alter table acct alter bal type int using (acct).bonus",
			"alter table acct add c int default 1 ### 1; alter table acct alter c drop default",
			"alter table acct add constraint c check (0 ### 0 = 2)",
			"alter table acct add c small default 6",
			"alter table acct add c derived default 6",
			"create domain fresh as int check (value < homely() + 5); alter table acct add c fresh default 6",
			`create operator #### (function = plus, leftarg = int, rightarg = int);
				alter table acct add c int default 1 #### 1; alter table acct alter c drop default`,
			"alter domain plain add check (value < homely() + 5)",
			"alter table event validate constraint early",
			"select (bal + 6)::derived from acct where id = {B}",
		} {
			a.refuses("the home table public.blocked", sql)
		}
		a.want(before, "select sum(bal) from acct")
		a.exec("alter table blocked add c small default 6; alter table item add smallest int")
		a.port.wantError("23514", "alter table acct add check (id <> "+a.keys.Replace("{B}")+")")
	})
	const implied = `create function listed(int, text) returns bool language sql stable
			as 'select count(*) > 0 from blocked';
		create operator = (function = listed, leftarg = int, rightarg = text);
		create operator >= (function = listed, leftarg = int, rightarg = text);
		create operator ~~ (function = listed, leftarg = int, rightarg = text)`
	a.with(t, "operators that a keyword implies", implied, "drop function listed cascade", func(a *accounts) {
		for _, condition := range []string{
			"case bal::int when 'x'::text then true end", "bal::int in ('x'::text)",
			"nullif(bal::int, 'x'::text) is null",
			"bal::int between 'x'::text and 1000000", "bal::int like 'x'::text",
		} {
			a.refuses("the home table public.blocked", "alter table acct alter bal type int using ("+condition+")::int")
			a.refuses("the home table public.blocked", "select "+condition+" from acct")
		}
	})
	const size = `create function size(t text) returns bigint language plpgsql as $$ declare n bigint; begin
		execute format('select count(*) from %I', t) into strict n; raise no_data_found;
		exception when no_data_found then return n; end $$;
		create view sizes as select size('ac' || 'ct');
		create function rows_of(t text) returns refcursor language plpgsql as
			$$ declare c refcursor := 'c'; begin open c for execute 'table ' || t; return c; end $$;
		create function many(int, int) returns bool language sql as 'select count(*) > 15 from acct';
		create operator ### (function = many, leftarg = int, rightarg = int)`
	a.with(t, "dynamic SQL and operators", size, "drop function size, rows_of, many cascade", func(a *accounts) {
		a.refuses("has used the sharded table public.acct", "select size('acct')")
		a.refuses("has used the sharded table public.acct", "select size($1)", "acct")
		reader := a.port.PgConn().ExecParams(a.Context(), "select size('acct')", nil, nil, nil, nil).Read()
		if reader.CommandTag.String() != "" || sqlState(reader.Err) != "0A000" {
			a.Errorf("an Execute has given %q and %v, want the error alone", reader.CommandTag, reader.Err)
		}
		a.refuses("has used the sharded table public.acct", "table sizes")
		a.refuses("has used the sharded table public.acct", "select rows_of('acct'); fetch all from c")
		a.refuses("dynamic SQL", "select max(size('acct')) from item")
		a.refuses("the function many", "select 1 ### 2")
		a.refuses("has used the sharded table public.item", "do $$ begin execute 'delete from it' || 'em'; end $$")
		a.want("2", "select from acct where id = {A}; select size('blocked')") // an earlier scan does not count
		a.refuses("has used the sharded table", `create function pg_temp.f() returns bigint language plpgsql as
			$$ declare n bigint; begin execute 'select count(*) from ac' || 'ct' into n; return n; end $$; select pg_temp.f()`)
		a.refuses("has used the sharded table", `create or replace function many(int, int) returns bool language sql
			as 'select true'; create function fresh() returns bigint language sql as 'select count(*) from acct'; select fresh()`)
	})
	const compiled = `reset role; create extension dblink;
		create function ask(text, bool = true, bool = true, text = '') returns xml language internal stable as 'query_to_xml';
		create function draw(regclass) returns bigint language internal as 'nextval_oid'`
	const dropCompiled = "reset role; drop extension dblink; drop function ask, draw"
	a.with(t, "compiled functions that use tables", compiled, dropCompiled, func(a *accounts) {
		for _, sql := range []string{
			"select ask('select count(*) from acct')",
			"select ask('select count(*) from acct') from acct where id = {A}",
			"select ask('select count(*) from blocked') from acct where id = {B}",
			"select ask('select count(*) from blocked') from acct",
			"select draw('number') from acct",
			"select dblink_build_sql_insert('acct', '1', 1, array['{B}'], array['99']) from acct where id = {A}",
		} {
			a.refuses("several shards", sql)
		}
		a.want("t", "select ask('select count(*) from blocked')::text like '%>2<%'")
	})
	const unread = `reset role; create extension dblink; create domain score as int;
		alter table item alter peer set default length(dblink_build_sql_insert('acct', '1', 1, array['1'], array['99']));
		create function rate(int) returns int immutable language internal as 'int4up';
		create function rate(score) returns int immutable language internal as 'int4um'; alter table acct add points score`
	const dropUnread = "reset role; drop extension dblink cascade; drop domain score cascade; drop function rate"
	a.with(t, "compiled functions in a default and for a domain", unread, dropUnread, func(a *accounts) {
		a.refuses("domain", "select rate(b.points) from acct a join acct b on b.id = a.bal")
		key := a.keys.Replace("item:{B}:") + a.exec("select min(id) from item where acct = {B}")
		rig.Eventually(a, func() error {
			err := a.First().Client.Set(a.Context(), key, "1", 0).Err()
			if err == nil || !strings.Contains(err.Error(), "the compiled function") {
				return fmt.Errorf("a Redis write gives %v", err)
			}
			return nil
		})
	})
	const extensions = `create extension pgcrypto; create extension "uuid-ossp"; create extension citext;
		create extension pg_trgm; create extension hstore; create extension unaccent;
		alter table acct add token uuid default uuid_generate_v4()`
	const dropExtensions = `alter table acct drop token;
		drop extension pgcrypto, "uuid-ossp", citext, pg_trgm, hstore, unaccent`
	a.with(t, "harmless compiled functions", extensions, dropExtensions, func(a *accounts) {
		a.exec("update acct set token = default, email = crypt('x', gen_salt('md5')) || gen_random_bytes(1)::text")
		a.want("20", `select count(*) from acct where email % email and unaccent(email)::citext = upper(email)::citext
			and hstore('k', email) ? 'k' and token <> uuid_generate_v1() and similarity_op(email, email)`)
	})
	numbers := fires("before update on item", `begin new.n := nextval('number'); return new; end`)
	a.with(t, "a trigger that draws from a sequence", numbers, dropTrigger, func(a *accounts) {
		a.refuses("the sequence public.number", "update item set peer = 1 where acct = {B}")
		set := func(acct string) error {
			key := a.keys.Replace("item:"+acct+":") + a.exec("select min(id) from item where acct = "+acct)
			return a.First().Client.Set(a.Context(), key, "1", 0).Err()
		}
		rig.Eventually(a, func() error {
			if err := set("{B}"); err == nil || !strings.Contains(err.Error(), "the sequence public.number") {
				return fmt.Errorf("a Redis write gives %v", err)
			}
			return nil
		})
		rig.Must(a, set("{A}"))
		a.exec("/* ringside: shard=s1 */ alter sequence number increment 16 restart 101")
		a.exec("/* ringside: shard=s2 */ alter sequence number increment 16 restart 102")
		rig.Eventually(a, func() error {
			_, err := a.port.try("update item set peer = 1")
			return err
		})
		rig.Eventually(a, func() error { return set("{B}") })
		a.want("t", "select count(distinct n) = count(*) from item")
	})
	sets := fires("after update on acct", `begin perform set_config('app.last', new.id::text, true); return null; end`)
	a.with(t, "a trigger that changes a setting", sets, dropTrigger, func(a *accounts) {
		a.want(a.keys.Replace("{B}"), `update acct set bal = 0 where id = {B};
			select current_setting('app.last', true) from acct where id = {A}`)
		a.refuses("another value on each", "update acct set bal = 0; select 1")
	})
	a.with(t, "a trigger that notifies", "", "", func(a *accounts) {
		listener := connect(a, a.endpoint())
		hears := func(key string) {
			a.Helper()
			ctx, cancel := context.WithTimeout(a.Context(), rig.Limit)
			defer cancel()
			if n, err := listener.WaitForNotification(ctx); err != nil || n.Payload != a.keys.Replace(key) {
				a.Fatalf("the listener has heard %+v and %v, want %s", n, err, key)
			}
		}
		listener.exec(`listen "Changes"`) // before the trigger exists
		a.exec(fires("after update on acct", `begin perform pg_notify('Changes', new.id::text); return null; end`))
		defer a.exec(dropTrigger)
		a.exec("update acct set bal = 1 where id = {B}")
		hears("{B}")
		a.exec("begin; update acct set bal = 2 where id = {B}; rollback; update acct set bal = 1 where id = {A}")
		hears("{A}")
		a.exec("insert into audit values ('x'); update acct set bal = 3 where id = {B}") // the other shard decides
		hears("{B}")

		a.admin(1, `select pg_terminate_backend(pid) from pg_stat_activity where query like 'listen %'`)
		ctx, cancel := context.WithTimeout(a.Context(), rig.Limit)
		defer cancel()
		if _, err := listener.WaitForNotification(ctx); sqlState(err) != "08006" {
			a.Errorf("after a gap the listener gets %v, want to be disconnected", err)
		}
	})
}

// Promise P10: a migration is judged by its result, and DDL inside code reaches every shard.
func TestMigrationsAreRightOrRefused(t *testing.T) {
	t.Parallel()
	a := startAccounts(t)
	const shape = `select string_agg(concat(attrelid::regclass, attname, atttypid), ' ' order by attrelid, attnum)
		from pg_attribute join pg_class c on c.oid = attrelid and relnamespace = 'public'::regnamespace where attnum > 0`
	a.exec("create table e2 (acct int, day int, primary key (acct, day)); insert into e2 select generate_series(1, 20), 11")
	before := []string{a.admin(0, shape), a.admin(1, shape)}
	for _, c := range []struct{ words, sql string }{
		{"leads to another shard", `drop table event; alter table e2 rename to event`},
		{"leads to another shard", `alter table event attach partition e2 for values from (10) to (20)`},
		{"leads to another shard", `alter table event alter acct type bigint using acct + 1`},
		{"may be on different shards", `alter table event add foreign key (acct) references acct;
			alter table event alter acct type bigint using 21 - acct`},
		{"may be on different shards", `alter table event add foreign key (acct) references acct;
			alter table acct alter id type bigint using 21 - id`},
		{"leads to another shard", `alter table item add k int not null default 3; alter table item drop acct cascade;
			alter table item rename k to acct`},
		{"nondeterministic", `create collation loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
			alter table event alter acct type text collate loose`},
		{"would no longer be sharded", `create table old (like event) partition by range (day);
			alter table event detach partition event_a; alter table old attach partition event_a default`},
		{"inheritance", `create table heir () inherits (acct)`},
		{"numbers would repeat", `alter table item add no serial`},
		{"numbers would repeat", `do $$ begin alter table item alter n type int using nextval('number'); end $$`},
		{"the home table public.blocked", `create function f() returns int language sql as 'select count(*)::int from blocked';
			alter table item alter n type int using f()`},
		{"which is not sharded", `create table note (acct int references acct)`},
		{"item_peer_fkey of table public.item cannot hold", `update item set peer = 21 - acct;
			alter table item add foreign key (peer) references acct`},
		{"only the home shard has", `alter table blocked add primary key (id); alter table item add foreign key (n) references blocked`},
		{"the trigger pay of public.item", rowTrigger("pay", "after insert on item for each row",
			`begin update acct set bal = 1 where id = new.peer; return null; end`)},
		{"both definitions", `do $$ begin alter table item add c int; insert into audit values ('x'); end $$`},
		{"public.item", `do $$ begin if exists (select from blocked) then alter table item add c int; end if; end $$`},
		{"would differ", `do $$ begin if exists (select from blocked) then create type e as enum (); end if; end $$`},
	} {
		a.refuses(c.words, c.sql)
	}
	for shard, want := range before {
		rig.Must(t, differ("the columns after the refusals", a.admin(shard, shape), want))
	}
	a.want("20|20", "select (select count(*) from event), (select count(*) from item)")

	a.exec(`create function touch() returns trigger language plpgsql as $$ begin new.n := 7; return new; end $$;
		create function add_touch(t text) returns text language plpgsql as $$ begin
			execute format('create trigger touch before update on %I for each row execute function touch()', t);
			return t; end $$`)
	a.port.want("item", "select add_touch($1)", "item")
	a.want("20", "update item set peer = null; select count(*) from item where n = 7")

	const addType = `do $$ begin create type mood as enum ('a'); exception when duplicate_object then null; end $$`
	a.exec(addType)
	a.exec(addType)
	a.exec("alter table item add mood mood default 'a'")
	a.want("20", "select count(mood) from item")

	// The home shard's session has an older id than the sidecar, and must not be asked for it ahead of such a statement.
	for _, sql := range []string{"create index concurrently late on blocked (id)", "drop index concurrently late", "vacuum item"} {
		a.exec("select nextval('number')")
		a.exec("insert into item (acct) values ({B})")
		a.exec(sql)
		a.want("1", "with gone as (delete from item where id = lastval() returning 1) select count(*) from gone")
	}
	a.exec("create table totals as select 1 as n")
	a.exec("create view with_totals as select n, id from totals, acct")
	a.want("20", "select count(*) from with_totals")
	a.exec("do $$ begin create table seeded (n int); insert into seeded values (1); end $$") // only the home shard needs it
	a.exec(`alter table item add constraint peer foreign key (peer) references acct;
		comment on constraint peer on item is 'ringside: local'`)

	for _, how := range []string{"", "concurrently"} {
		a.exec("alter table event detach partition event_a " + how)
		a.want("20|0", "select (select count(*) from event_a), (select count(*) from event)")
		a.want("1", "select count(*) from event_a where acct = {B}")
		a.exec("alter table event attach partition event_a for values from (0) to (10)")
		a.want("1", "select count(*) from event where acct = {B}")
	}
	a.exec("alter table event alter acct type bigint")

	a.exec(`do $$ declare t text; begin for t in select tablename from pg_tables where schemaname = 'public' loop
		execute format('truncate %I cascade', t); end loop; end $$`)
	a.want("0|0", "select (select count(*) from acct), (select count(*) from event)")
	a.exec("alter table item add no serial") // no row needs a number
}
