package plan

import (
	"slices"
	"testing"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

func TestAnalyze(t *testing.T) {
	const opaque, settings = bind.Writes | bind.Opaque, bind.ChangesSettings | bind.LocalSettings
	for _, want := range []struct {
		sql       string
		kind      Kind
		effects   bind.Effects
		name, tag string
	}{
		{"begin isolation level serializable", Begin, 0, "", "BEGIN"},
		{"start transaction", Begin, 0, "", "START TRANSACTION"},
		{"end", Commit, 0, "", "COMMIT"},
		{"commit and chain", Commit, bind.Chain, "", "COMMIT"},
		{"abort", Rollback, 0, "", "ROLLBACK"},
		{`savepoint "S1"`, Savepoint, 0, "S1", "SAVEPOINT"},
		{"release savepoint S1", Release, 0, "s1", "RELEASE"},
		{"rollback to s1", RollbackTo, 0, "s1", "ROLLBACK"},
		{"set a.b = 1", Set, bind.ChangesSettings, "", "SET"},
		{"set local role a", Set, bind.LocalSettings, "", "SET"},
		{"set transaction read only", Set, bind.LocalSettings, "", "SET"},
		{"set transaction snapshot '1'", Set, bind.LocalSettings, "", "SET"},
		{"set session characteristics as transaction read only", Set, bind.ChangesSettings, "", "SET"},
		{"set constraints all deferred", Set, bind.LocalSettings, "", "SET CONSTRAINTS"},
		{"reset all", Set, bind.ChangesSettings, "", "RESET"},
		{"discard all", DiscardAll, bind.NoTransaction, "", "DISCARD ALL"},
		{"deallocate a1", Deallocate, 0, "a1", "DEALLOCATE"},
		{`deallocate "all"`, Deallocate, 0, "all", "DEALLOCATE"},
		{"deallocate prepare all", DeallocateAll, 0, "", "DEALLOCATE ALL"},

		{sql: "select count(*), now(), pg_sleep(1), pg_notify('a', 'b') from t"},
		{sql: "select pg_advisory_xact_lock(1)", effects: bind.Locks},
		{sql: "select nextval('a')", effects: bind.Traces},
		{sql: "select extract(year from a), trim(b), a at time zone 'UTC', b like 'a' escape '!', b similar to 'a'"},
		{sql: "show ringside.endpoint"},
		{sql: "select * from t for key share", effects: bind.Locks},
		{sql: "lock t", effects: bind.Locks},
		{sql: "select f()", effects: opaque},
		{sql: "select public.lower('a')", effects: opaque},
		{sql: "call lower('a')", effects: opaque},
		{sql: "with d as (delete from t returning 1) table d", effects: bind.Writes},
		{sql: "merge into t using s on true when matched then delete", effects: bind.Writes},
		{sql: "update pg_settings set setting = '1'", effects: bind.Writes | bind.ChangesSettings},
		{sql: "select set_config('a', 'b', false)", effects: bind.ChangesSettings},
		{sql: "select set_config('a', 'b', true)", effects: bind.LocalSettings},
		{sql: "select set_config('a', 'b', $1)", effects: settings},
		{sql: "select pg_try_advisory_lock(1)", effects: bind.SessionState},
		{sql: "select pg_advisory_unlock_all()", effects: bind.SessionState | bind.Unlocks},
		{sql: "unlisten *", effects: bind.SessionState},
		{sql: "discard temp", effects: bind.SessionState},
		{sql: "do 'begin null; end'", effects: opaque | bind.Alters},
		{sql: "do 'begin perform PG_ADVISORY_UNLOCK_ALL(); end'", effects: opaque | bind.Alters | bind.SessionState | bind.Unlocks},
		{sql: "do language plpgsql 'begin set a.b = 1; listen a; end'", effects: opaque | bind.Alters | settings | bind.SessionState},
		{sql: "selec 1", effects: opaque | bind.CopyIn | bind.Alters},
		{sql: "copy t from stdin", effects: bind.Writes | bind.CopyIn},
		{sql: "copy t from '/a'", effects: bind.Writes},
		{sql: "copy t to stdout"},
		{sql: "copy (delete from t returning *) to stdout", effects: bind.Writes},
		{sql: "explain delete from t"},
		{sql: "explain analyze delete from t", effects: bind.Writes},
		{sql: "explain analyze declare c cursor for select 1", name: "c"},
		{sql: "explain (route) delete from t", kind: ExplainRoute},
		{sql: "declare c cursor for select 1 from t for update", effects: bind.DeclaresCursor | bind.Locks, name: "c"},
		{sql: "declare c cursor with hold for select 1", effects: bind.DeclaresCursor | bind.SessionState, name: "c"},
		{sql: "move 1 in c", effects: bind.UsesCursor, name: "c"},
		{sql: "close c", effects: bind.UsesCursor | bind.SessionState, name: "c"},
		{sql: "close all", effects: bind.SessionState},
		{sql: "delete from t where current of c", effects: bind.Writes | bind.UsesCursor, name: "c"},
		{sql: "prepare p as delete from t", effects: bind.Prepares | bind.SessionState, name: "p"},
		{sql: "execute p", effects: opaque | bind.Executes, name: "p"},
		{sql: "create table a as execute p", effects: opaque | bind.Executes, name: "p"},
		{sql: "select 1 into temp a", effects: bind.Writes | bind.SessionState},
		{sql: "create temp table a (id int default f())", effects: bind.Alters | bind.SessionState},
		{sql: "create temp view a as select f()", effects: bind.Alters | bind.SessionState},
		{sql: "refresh materialized view concurrently a", effects: bind.Writes},
		{sql: "drop database a", effects: bind.Alters | bind.NoTransaction},
		{sql: "alter database a set work_mem = 1", kind: DDL, effects: bind.Alters},

		{sql: "create table a (id int default f())", kind: DDL, effects: bind.Alters},
		{sql: "create rule r as on insert to t do (delete from a; notify b)", kind: DDL, effects: bind.Alters},
		{sql: "create function f() returns int set a.b = 1 return 1", kind: DDL, effects: bind.Alters},
		{sql: "grant select on t to a", kind: DDL, effects: bind.Alters},
		{sql: "truncate t", kind: DDL, effects: bind.Alters | bind.Writes},
		{sql: "analyze t", kind: DDL, effects: bind.Alters},
		{sql: "vacuum analyze t", kind: DDL, effects: bind.Alters | bind.NoTransaction},
		{sql: "create index concurrently on t (a)", kind: DDL, effects: bind.Alters | bind.NoTransaction},
		{sql: "drop index concurrently a", kind: DDL, effects: bind.Alters | bind.NoTransaction},
		{sql: "alter table t detach partition a concurrently", kind: DDL, effects: bind.Alters | bind.NoTransaction},
	} {
		got, _ := analyzeText(t, want.sql)
		if got.Kind != want.kind || got.Effects != want.effects || got.Name != want.name || got.Tag != want.tag {
			t.Errorf("got kind %d, effects %d, name %q, tag %q, want %+v", got.Kind, got.Effects, got.Name, got.Tag, want)
		}
		if got.Cacheable != (want.sql != "selec 1") {
			t.Errorf("%s: Cacheable is %v", want.sql, got.Cacheable)
		}
	}
}

func TestAnalyzeRefuses(t *testing.T) {
	for sql, code := range map[string]string{
		"prepare transaction 'a'":                                                 "0A000",
		"commit prepared 'a'":                                                     "0A000",
		"rollback prepared 'a'":                                                   "0A000",
		"set ringside.mover = on":                                                 "42501",
		`set local "RINGSIDE.mover" to default`:                                   "42501",
		"reset ringside.endpoint":                                                 "42501",
		"alter role a set ringside.mover = on":                                    "42501",
		"alter database a set ringside.mover = on":                                "42501",
		"alter system set ringside.mover = on":                                    "42501",
		"alter function f set ringside.mover = on":                                "42501",
		"create procedure p() set ringside.mover = on language sql as 'select 1'": "42501",
	} {
		if s, _ := analyzeText(t, sql); s.Kind != Refused || s.Refusal.Code != code || s.Refusal.Hint == "" {
			t.Errorf("%s has the kind %d and the refusal %v, want %s", sql, s.Kind, s.Refusal, code)
		}
	}
}

func TestAnalyzeCountsParameters(t *testing.T) {
	for sql, want := range map[string]int{
		"select 1": 0, "explain (route) select $3 from t where a = $1": 3, "prepare p as select $1": 0,
	} {
		if s, _ := analyzeText(t, sql); s.Parameters != want {
			t.Errorf("%s has %d parameters, want %d", sql, s.Parameters, want)
		}
	}
}

func TestParseSearchPath(t *testing.T) {
	for setting, want := range map[string][]string{
		``:                     nil,
		`""`:                   nil,
		`"$user", public`:      {"Ann", "public"},
		` A,$user ,"B, ""c"""`: {"a", "Ann", `B, "c"`},
		`"unterminated`:        {"unterminated"},
	} {
		if got := bind.ParseSearchPath(setting, "Ann"); !slices.Equal(got, want) {
			t.Errorf("%s names %q, want %q", setting, got, want)
		}
	}
}

// FuzzAnalyze requires that no text makes analysis or routing panic.
func FuzzAnalyze(f *testing.F) {
	f.Add("select set_config('a', E'\\x41', true), $x$b$x$ from users u join orders on tenant = u.id where u.id in (-1, '2')")
	f.Add("with n as (insert into labels values (U&'a'), ('b'::varchar(1)) returning *) select * from n")
	schema := shopSchema()
	f.Fuzz(func(t *testing.T, sql string) {
		var text syntax.Scanned
		if _, err := new(syntax.Scanner).Next([]byte(sql), &text); err != nil {
			return
		}
		var r Route
		if err := Analyze(&text).Route(schema, publicSession, &text, nil, &r); err == nil && r.Target == ByKey && len(r.Keys) == 0 {
			t.Errorf("%q is routed by no key", sql)
		}
	})
}
