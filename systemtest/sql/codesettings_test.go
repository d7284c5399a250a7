package sql

import (
	"fmt"
	"strings"
	"testing"
)

// followsItsClient is a scenario in which a statement changes settings by code. With one session for both clients, the
// second would wait in vain if the first kept it. Dropping the table {name} must drop the definitions.
func followsItsClient(name string, sessions int, definitions string, statements ...string) scenario {
	return scenario{name: name, sessions: sessions, run: func(p *play) {
		a, b := p.twins()
		a.query("create table {name} (n int, t text); insert into {name} values (1, 'tenant');" + definitions)
		a.query(statements...)
		if answers := strings.Join(p.answers, " "); strings.Contains(answers, "Error(") { // equal errors prove nothing
			p.t.Fatalf("a statement has failed: %s", answers)
		}
		for range 2 {
			b.query(showSettings)
			a.query(showSettings)
			p.shuffle()
		}
		a.query("reset all", showSettings, readRow, "reset role")
	}}
}

func TestSettingsOfCodeFollowTheirClient(t *testing.T) {
	const (
		function = "create function {name}(r {name}, v text) returns text "
		inSQL    = function + "language sql as $$ select set_config('app.tenant', v, false) $$;"
		call     = "select {name}(null, 'tenant')"
	)
	plpgsql := func(body string) string {
		return function + "language plpgsql as $$ begin " + body + "; return v; end $$;"
	}
	likePostgres(t, []scenario{
		followsItsClient("SQL", 1, inSQL, call),
		followsItsClient("a parsed body", 1, function+"return set_config('app.tenant', v, false)", call),
		followsItsClient("CALL", 1, inSQL+"create procedure {name}_outer({name}) language sql as $$ "+call+" $$",
			"call {name}_outer(null)"),
		followsItsClient("DO", 1, inSQL, "do $$ declare v text; begin v := {name}(null, 'tenant'); end $$"),
		followsItsClient("a default", 1, "alter table {name} alter t set default set_config('app.tenant', '7', false)",
			"insert into {name} values (2)"),
		followsItsClient("dynamic SQL", 1, plpgsql("execute format('set app.tenant = %L', v)"), call),
		followsItsClient("SQL in an argument", 1, plpgsql("execute v"), "select {name}(null, 'set app.tenant = 7')"),
		followsItsClient("created and called at once", 1, inSQL+call),
		followsItsClient("EXECUTE", 1, "", "prepare s as select set_config('app.tenant', $1, false)", "execute s('7')",
			"deallocate s"),
		followsItsClient("a computed name", 2, plpgsql("perform set_config('app.' || v, '7', false)"), call),
		followsItsClient("a name from a row", 2, "", "select set_config('app.' || t, '7', false) from {name}"),
		followsItsClient("a computed name, given up", 1, plpgsql("execute 'set app.' || v || ' = 7'"),
			"begin", call, "rollback", readRow, call, "reset all"),
		followsItsClient("a computed name for the transaction", 1, plpgsql("perform set_config('app.' || v, v, true)"), call),
	})
}

func TestAPolicySeesTheTenantOfAFunctionThatWasJustMadeDirectly(t *testing.T) {
	c := fewSessions(t)
	others := newCrowd(c, 1)
	a, b, direct := connect(t, c.endpoint()), connect(t, c.endpoint()), connect(t, c.direct(0, "app"))
	direct.exec(`create table tenanted as select unnest('{a,b}'::text[]) tenant;
		alter table tenanted enable row level security, force row level security; create policy own on tenanted`)
	defer direct.exec("drop table tenanted; drop function set_tenant")
	for _, name := range []string{"created.tenant", "replaced.tenant"} {
		direct.exec(fmt.Sprintf(`alter policy own on tenanted
			using (coalesce(current_setting('%[1]s', true), '') in ('', tenant));
			create or replace function set_tenant(text) returns text language sql
			as $$ select set_config('%[1]s', $1, false) $$`, name))
		a.exec("select set_tenant($1)", "a")
		b.want("a\nb", "table tenanted")
		others.shuffle()
		a.want("a", "table tenanted")
	}
}

func TestASettingOfAnEventTriggerFollowsItsClient(t *testing.T) {
	c := fewSessions(t)
	others := newCrowd(c, 1)
	a, b := connect(t, c.endpoint()), connect(t, c.endpoint())
	c.admin(0, `create function note_ddl() returns event_trigger language plpgsql
		as $$ begin perform set_config('app.last_ddl', tg_tag, false); end $$;
		create event trigger note_ddl on ddl_command_end execute function note_ddl();
		alter event trigger note_ddl disable`)
	defer c.admin(0, "drop function note_ddl cascade")
	a.exec("do $$ begin end $$")                      // the sidecar reads the new function
	c.admin(0, "alter event trigger note_ddl enable") // which changes no stamp of the catalogs
	const show = "select coalesce(nullif(current_setting('app.last_ddl', true), ''), 'none')"
	for _, step := range []struct{ sql, want string }{
		{"do $$ begin create table noted (); end $$", "CREATE TABLE"},
		{"drop table noted", "DROP TABLE"},
	} {
		a.exec(step.sql)
		b.want("none", show)
		others.shuffle()
		a.want(step.want, show)
		a.exec("discard all")
	}
}

func TestSettingsOfCodeOnSeveralShards(t *testing.T) {
	c := twoShards(t)
	a := connect(t, c.endpoint())
	a.exec(`create function set_a(text) returns text language sql as $$ select set_config('app.a', $1, false) $$;
		create function set_b(text) returns text language sql as $$ select set_config('app.b', $1, false) $$;
		create function set_any(text) returns text language sql as $$ select set_config($1, '1', false) $$`)
	defer a.exec("drop function set_a, set_b, set_any")
	away := fmt.Sprintf("/* ringside: key=%d */ ", c.keysOn(1, 500, 1)[0])
	const show = "select current_setting('app.a', true), current_setting('app.b', true)"
	for _, step := range []struct{ home, away, want string }{
		{"set_a('1')", "set_b('2')", "1|2"},
		{"set_a('3')", "set_a('4')", "4|2"},
		{"set_a('5'), set_b('6')", "set_a('4')", "4|6"},
	} {
		a.exec("begin; select " + step.home + ";" + away + "select " + step.away + "; select from notes; commit")
		a.want(step.want, show)
		a.want(step.want, away+show)
	}
	// Ordinary dynamic SQL keeps no client from a shard.
	a.exec(`create function sql_of(text) returns text language sql as $$ select 'select ' || $1 $$;
		create function dynamic(v text) returns void language plpgsql as $$ begin execute sql_of(v); end $$`)
	defer a.exec("drop function sql_of, dynamic")
	for _, sql := range []string{
		"select dynamic('1')",
		"do $$ declare q text := format('update %I', 'notes') || ' set ' || 'id = 0 where false'; begin execute q; end $$",
		"create function pg_temp.f() returns text language plpgsql as $$ begin return 'set a.'; end $$;" +
			"select pg_temp.f(); drop function pg_temp.f",
	} {
		a.exec(sql)
		a.exec(away + show)
	}
	a.exec("select set_any('app.c')")
	a.wantError("0A000", away+show)
	a.want("1", "show app.c")
	a.exec("discard all")
	a.exec(away + show)
}
