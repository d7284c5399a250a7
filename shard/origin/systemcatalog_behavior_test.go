package origin

import (
	"encoding/json"
	"fmt"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
)

// readSchema returns the schema of the fixture's database, as if it had no sharded table.
func readSchema(t *testing.T, f *fixture) *bind.Schema {
	return bind.NewSchema(readSnapshot(t, f), nil)
}

func readSnapshot(t *testing.T, f *fixture) pgcatalog.Snapshot {
	_, encoded, err := f.SystemCatalog(t.Context(), "s1")
	var c pgcatalog.Snapshot
	if err == nil {
		err = json.Unmarshal(encoded, &c)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Promise P3: a function that is taken for harmless must not write, or its write would leave a stale copy.
func TestWhichFunctionsAreHarmless(t *testing.T) {
	f := fixtureAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN, Config{}, `
create table t (n int); create view v as select set_config('a.b', 'c', false);
create table secret (n int); alter table secret enable row level security;
create schema other;
create function writes() returns int language sql as 'insert into t values (1) returning n';
create function twice(int) returns int immutable language sql as 'select 2 * $1';
create function parsed(int) returns date stable return (now() + twice($1) * interval '1 day')::date;
create function reads() returns int8 stable language sql as 'select coalesce(sum(abs(t.n)), 0) /* writes() */ from t';
create function recurs(n int) returns int immutable language plpgsql
	as $$ begin if n > 0 then return recurs(n - 1); end if; return length('writes()'); end $$;
create aggregate product(numeric) (sfunc = numeric_mul, stype = numeric);
create function plain() returns int language sql as 'select 1';
create function sets() returns text immutable language plpgsql as $$ begin return SET_CONFIG('a.b', '', false); end $$;
create function locks() returns void immutable language sql as 'select (1::int8)."pg_advisory_lock"';
create function notifies() returns void immutable language sql as $$ select pg_notify('a', 'b') $$;
create function indirect() returns int immutable language plpgsql as 'begin return writes /**/ (); end';
create function ping() returns int stable language plpgsql as 'begin return pong(); end';
create function pong() returns int stable language plpgsql as 'begin return ping() + indirect(); end';
create function dynamic(text) returns void stable language plpgsql as 'begin execute $1; end';
create function escaped() returns int stable language sql as 'select U&"\0077rites"()';
create function backslash() returns text stable language plpgsql as $$ begin return 'a\' || ' || writes() --'
	; end $$;
create function parsed_sets() returns text immutable return set_config('a.b', '', false);
create function parsed_writes() returns int immutable return writes();
create function parsed_view() returns int8 stable return (select count(*) from v);
create function defaults(a text default set_config('a.b', '', false)) returns int immutable return 1;
create function views() returns int8 stable language sql as 'select count(*) from v';
create function policed() returns int8 stable language sql as 'select count(*) from secret';
create aggregate setting(text, bool) (sfunc = set_config, stype = text);
create function plus(int, int) returns int language sql as 'select writes()';
create operator @+ (function = plus, leftarg = int, rightarg = int);
create function operates() returns int immutable language sql as 'select 1 @+ 2';
create function mixed(int) returns int immutable return 1;
create function other.mixed(text) returns int return writes();
create function calls_mixed() returns int immutable language sql as 'select mixed(1)';
create function pg_reload_conf(int) returns int immutable return 1`)
	s, public := readSchema(t, f), []string{"public"}
	harmless := func(path []string, name string) bool { return s.CallEffects(path, bind.Name{Name: name}) == 0 }
	for _, name := range []string{"twice", "parsed", "reads", "recurs", "product", "mixed", "lower"} {
		if !harmless(public, name) {
			t.Errorf("%s is not found harmless", name)
		}
	}
	for _, name := range []string{
		"writes", "plain", "sets", "locks", "notifies", "indirect", "ping", "dynamic", "escaped", "backslash",
		"parsed_sets", "parsed_writes", "parsed_view", "defaults", "views", "policed", "setting", "operates",
		"calls_mixed", "pg_reload_conf", "absent",
	} {
		if harmless(public, name) {
			t.Errorf("%s is found harmless", name)
		}
	}
	if harmless([]string{"public", "other"}, "mixed") || harmless(nil, "twice") {
		t.Error("the search path makes no difference")
	}

	for _, converts := range [][2]string{
		{`create domain d int check (plus(value, 1) > 0)`, `drop domain d`},
		{`create type e as enum (); create function e(int) returns e return null::e;
			create cast (int as e) with function e`, `drop type e cascade`},
	} {
		f.exec(converts[0])
		if s = readSchema(t, f); harmless(public, "twice") {
			t.Errorf("a source is trusted after %s", converts[0])
		}
		f.exec(converts[1])
	}
}

func TestWhichWritesRunTriggers(t *testing.T) {
	f := fixtureAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN, Config{}, `
create function noop() returns trigger language plpgsql as 'begin return null; end';
create table guarded (id int primary key);
create table grandparent (id int primary key);
create table restricted (id int primary key);
create table parent (id int primary key references grandparent on update cascade);
create table child (id int references parent on delete set null, other int references restricted) partition by list (id);
create table leaf partition of child default;
create trigger own after update on leaf for each row execute function noop();
create table ruled (id int); create rule r as on insert to ruled do also notify a;
create table disabled (id int); create trigger own after insert on disabled execute function noop();
alter table disabled disable trigger own;
create view v as table restricted`)
	f.exec(`select ringside.guard_table('guarded', 'id')`)
	s := readSchema(t, f)
	for name, want := range map[string]bool{
		"guarded": false, "restricted": false, "disabled": false,
		"leaf": true, "child": true, "parent": true, "grandparent": true, "ruled": true, "v": true, "absent": true,
	} {
		if got := s.RunsTriggers([]string{"public"}, bind.Name{Name: name}); got != want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// Promise P3: no session is surveyed after a function without MayLeaveState, so it must leave nothing there.
func TestWhatVolatileFunctionsMayDo(t *testing.T) {
	const computes, writes, leaves = bind.Volatile, bind.Volatile | bind.LikelyWrites, bind.MayLeaveState
	f := fixtureAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN, Config{}, `
create extension pg_trgm; create extension tablefunc;
create function plus(int) returns int return $1 + 1;
create function locks(int) returns int language sql as 'select 1 from pg_advisory_lock(1)';
create function locks(int, int) returns int return locks($1);
create function fires() returns trigger language plpgsql as 'begin return null; end';
create operator @+ (function = locks, leftarg = int, rightarg = int);
create table t (id serial primary key, n int, comment text); create view v as table t;
create table secret (n int); alter table secret enable row level security;
create table parent (id int primary key);
create table triggered (n int references parent on delete cascade);
create trigger fires after delete on triggered for each row execute function fires();
create table parts (n int) partition by list (n); create table part partition of parts (check (locks(n) > 0)) default;
create table defaulted (n int default locks(1));
create table ruled (n int); create rule r as on insert to ruled do also notify a;
create procedure nothing() language sql as ''`)
	plpgsql := func(body string) string {
		return "language plpgsql as $$ declare x int; r record; c refcursor; begin " + body + "; end $$"
	}
	sql := func(body string) string { return "language sql as $$ " + body + " $$" }
	cases := []struct {
		definition string
		want       bind.Harm // with leaves, the others are not compared
	}{
		{plpgsql("x := plus(1) + random(); raise notice 'set a.b = 1' /* ; listen a */"), computes},
		{plpgsql("select max(n) into x from t where comment > ''; perform from triggered"), computes},
		{"set work_mem = '5MB' security definer " + sql("select n from t fetch first 1 row only"), computes},
		{"begin atomic select plus(1); end", computes},
		{"stable " + sql("select plus(1)"), computes},

		{plpgsql("update t set n = 1; insert into t values (1) on conflict (id) do update set n = 2"), writes},
		{sql("merge into t using (select 1) s on true when matched then update set n = 1; delete from t"), writes},
		{sql("select n from t for share"), writes},
		{sql("select nextval('t_id_seq')"), writes},
		{sql("select pg_notify('a', 'b'), pg_advisory_xact_lock(1)"), writes},
		{"begin atomic insert into t (n) values (1); end", writes},

		{sql("set work_mem = '5MB'"), leaves},
		{sql("select 1; RESET ALL"), leaves},
		{sql("select 1 as n into temp made"), leaves},
		{sql("declare c cursor with hold for select 1"), leaves},
		{sql("select set_config('a.b', '', false)"), leaves},
		{sql("select pg_advisory_unlock_all()"), leaves},
		{sql("select query_to_xml('', true, true, '')"), leaves},
		{sql("select pg_reload_conf()"), leaves},
		{plpgsql("set role none"), leaves},
		{plpgsql("if exists (select from t for update) then set role none; end if"), leaves},
		{plpgsql("if false then null; else listen a; end if"), leaves},
		{plpgsql("loop prepare s as select 1; end loop"), leaves},
		{plpgsql("null; exception when others then discard temp"), leaves},
		{plpgsql("create temp table made ()"), leaves},
		{plpgsql("do 'begin null; end'"), leaves},
		{plpgsql("load 'plpgsql'"), leaves},
		{plpgsql("execute 'select 1'"), leaves},
		{plpgsql("open c for select 1"), leaves},
		{plpgsql("for r in explain analyze create temp table made as select 1 loop end loop"), leaves},
		{plpgsql("call nothing()"), leaves},
		{plpgsql("perform pg_temp.f()"), leaves},
		{plpgsql(`raise '\'; set role none; --'` + "\nnull"), leaves},
		{plpgsql("perform plus(locks(1))"), leaves},
		{plpgsql("x := 1 @+ 2"), leaves},
		{plpgsql("perform in_python()"), leaves},
		{plpgsql("perform set_limit(0.5)"), leaves},
		{plpgsql("perform from crosstab('') c (n int)"), leaves},
		{plpgsql("perform ringside.function_stamp()"), leaves},
		{sql("select from v"), leaves},
		{sql("select from secret"), leaves},
		{sql("delete from triggered"), leaves},
		{sql("delete from parent"), leaves},
		{sql("insert into parts values (1)"), leaves},
		{sql("insert into defaulted default values"), leaves},
		{sql("insert into ruled values (1)"), leaves},
		{"begin atomic delete from parent; end", leaves},
		{"begin atomic select 1 @+ 2; end", leaves},
		{"begin atomic select pg_try_advisory_lock(1); end", leaves},
	}
	for i, c := range cases {
		f.exec(fmt.Sprintf("create function f%d() returns void %s", i, c.definition))
	}
	described := readSnapshot(t, f)
	described.Functions = append(described.Functions, pgcatalog.Function{
		OID: 1 << 30, Schema: "public", Name: "in_python", Language: "plpython3u", Volatility: "v", Source: "return 1",
	})
	s := bind.NewSchema(described, nil)
	for i, c := range cases {
		got := s.CallHarm([]string{"public"}, bind.Name{Name: fmt.Sprint("f", i)})
		if got != c.want && got&c.want&leaves == 0 {
			t.Errorf("%s: got %03b, want %03b", c.definition, got, c.want)
		}
	}
}
