package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// showSettings treats a custom setting that is empty like one that is unknown: PostgreSQL cannot forget its name.
const showSettings = "select current_user, array(select coalesce(current_setting(name, true), '') from unnest(" +
	"'{work_mem,search_path,timezone,datestyle,application_name,default_transaction_isolation,statement_timeout," +
	"app.tenant}'::text[]) name)"

// keptForOneClient is a scenario in which one client sends the texts. After each, that client and another look at their
// settings, in the same session and in the next.
func keptForOneClient(name string, send func(*actor, ...string), texts ...string) scenario {
	return scenario{name: name, run: func(p *play) {
		a, b := p.client("options=-c%20work_mem%3D2MB"), p.client()
		for _, sql := range texts {
			send(a, sql)
			b.query(showSettings)
			a.query(showSettings)
			p.shuffle()
			a.query(showSettings)
			b.query(showSettings)
		}
	}}
}

// createFunction returns a statement that makes a function, whose body the endpoint does not see when it is called.
func createFunction(body string) string {
	return fmt.Sprintf("create function {name}() returns void language plpgsql as $$ begin %s; end $$", body)
}

// hiddenFromNextClient is a scenario in which a statement changes settings by a call that its text does not show. The
// definitions follow those of a table and of a function that changes the role too. Dropping these drops them all.
func hiddenFromNextClient(name, definitions, statement string) scenario {
	return scenario{name: name, run: func(p *play) {
		a, b := p.twins()
		a.query(`create table {name} (n int); insert into {name} values (1); grant all on {name} to other;
			create function {name}({name}) returns bool language plpgsql as $$
				begin set app.tenant = 7; set role other; return true; end $$;` + definitions)
		b.query(showSettings)
		a.query(statement)
		b.query(showSettings)
		a.query(showSettings)
	}}
}

func TestSettingsAreKeptAndNeverLeak(t *testing.T) {
	simple, extended := (*actor).query, (*actor).execute
	sets := []string{
		"set work_mem = '7MB'", "set time zone 'Asia/Tokyo'", `set search_path = "it's", '$user', public`,
		"set datestyle = german", "set datestyle = ymd", `set app.tenant = 'o''neil \ ü'`, "set application_name = second",
		"set session characteristics as transaction isolation level repeatable read", "set work_mem = 'much'",
		"reset work_mem", "set time zone default", "set statement_timeout = '1h'", "reset all",
	}
	likePostgres(t, []scenario{
		keptForOneClient("SET", simple, sets...),
		keptForOneClient("SET by the extended protocol", extended, sets...),
		keptForOneClient("set_config", simple, "select pg_catalog.set_config('search_path', '', false)",
			"select set_config('app.tenant', '7', false)", "select set_config('app.tenant', '8', true)",
			"select set_config(name, '9MB', false) from pg_settings where name = 'work_mem'",
			"update pg_settings set setting = '1h' where name = 'statement_timeout'", "discard all"),
		keptForOneClient("SET ROLE", simple, "set role other", "reset all", "reset role", "set role ringside",
			"select set_config('role', 'other', false)", "set role none", "set role other", "discard all"),
		keptForOneClient("SET in transactions", simple,
			"begin; set work_mem = '7MB'; set time zone 'Asia/Tokyo'; rollback",
			"begin; set work_mem = '7MB';"+visitRow+"; set app.tenant = 1; commit",
			"begin; set local work_mem = '8MB'; set local role other; commit",
			"begin; set work_mem = '9MB'; set local work_mem = '10MB'; commit",
			"begin; set app.tenant = 2; savepoint s; set app.tenant = 3;"+readRow+"; rollback to s; commit",
			"set app.tenant = 4; select 1 / 0",
			"begin; set app.tenant = 5; commit; set app.tenant = 6; select 1 / 0",
			"begin; reset all; rollback"),
		keptForOneClient("SET in a function", simple, createFunction("set work_mem = '7MB'; set role other"),
			"select {name}()", "reset role", "do $$ begin set time zone 'Asia/Tokyo'; end $$"),
		{name: "a custom setting of a function", run: func(p *play) {
			a, b := p.twins()
			a.query(createFunction("set app.tenant = 7"), "select {name}()")
			b.query(showSettings)
			a.query(showSettings)
		}},
		{name: "SET in a trigger", run: func(p *play) {
			a, b := p.twins()
			a.query(`create table {name} (n int);
				create function {name}() returns trigger language plpgsql as $$ begin set app.tenant = 7; return new; end $$;
				create trigger remember before insert on {name} for each row execute function {name}()`)
			b.query(showSettings)
			a.query("insert into {name} values (1)")
			b.query(showSettings)
			a.query(showSettings)
		}},
		hiddenFromNextClient("set_config in a view",
			"create view {name}_view as select set_config('app.tenant', '7', false) from {name}",
			"select * from {name}_view"),
		hiddenFromNextClient("SET in a view", "create view {name}_view as select {name}(t) from {name} t",
			"select * from {name}_view"),
		hiddenFromNextClient("SET in a policy",
			"alter table {name} enable row level security, force row level security;"+
				"create policy sets on {name} using ({name}({name}))",
			"select * from {name}"),
		hiddenFromNextClient("SET in an operator", "create operator ### (rightarg = {name}, function = {name})",
			"select ### t from {name} t"),
		hiddenFromNextClient("SET in a cast", "create cast ({name} as bool) with function {name}({name})",
			"select t::bool from {name} t"),
		hiddenFromNextClient("SET in a domain", "create domain {name}_domain as {name} check ({name}(value))",
			"select (t::{name}_domain).n from {name} t"),
		{name: "RESET in a transaction goes back to the start-up value", run: func(p *play) {
			a := p.client("search_path=x,public", "options=-c%20role%3Dother")
			a.query("begin", "set search_path = y", "reset search_path", "show search_path",
				"set role app", "reset role", "select current_user", "commit")
		}},
		{name: "set_config with parameters", run: func(p *play) {
			a, b := p.client(), p.client()
			a.ask(msgParse("", "select set_config($1, $2, $3)"))
			a.ask(msgsRun("", "app.tenant", "7", "false")...)
			b.query(showSettings)
			p.shuffle()
			a.query(showSettings)
		}},
		{name: "settings count on the shard of a key", run: func(p *play) {
			const read = "select timestamptz '2024-01-01 00:00Z', current_setting('app.tenant') from users where id = {id}"
			p.client().query("set time zone 'Asia/Tokyo'", "set app.tenant = 1", read,
				"begin", "set local app.tenant = 2", "show app.tenant", read, "set app.tenant = 3", "commit", "show app.tenant",
				"begin", "set app.tenant = 4", read, "rollback", read, "set role other", read)
		}},
		{name: "start-up settings", run: func(p *play) {
			a := p.client("search_path=x,public", "TimeZone=Asia/Tokyo", "app.tenant=7", "options=-c%20role%3Dother")
			b := p.client("datestyle=german", "options=--work-mem%3D7MB")
			for _, sql := range []string{"set time zone 'UTC'", "set app.tenant = 8", "reset timezone", "reset all"} {
				a.query(sql, showSettings)
				b.query(showSettings)
				p.shuffle()
			}
			for _, client := range []*actor{a, b} {
				p.record("the parameters at the start", fmt.Sprint(client.w.ParameterStatuses))
			}
		}},
		{name: "encodings and escapes", run: func(p *play) {
			a, b := p.client("client_encoding=LATIN1"), p.client()
			const read = "select chr(252), current_setting('app.tenant'), 'a\\\\' from users where id = {id}"
			a.query("set app.tenant = '\xfc\\'", "set standard_conforming_strings = off", "set escape_string_warning = off")
			b.query("set app.tenant = 'é'")
			for range 2 {
				a.query(read, `select 'a\'; commit; --'`)
				b.query(read)
				p.shuffle()
			}
		}},
	})
}

func TestSessionStateKeepsItsSession(t *testing.T) {
	likePostgres(t, []scenario{
		{name: "LISTEN", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			a.query("listen {name}")
			b.query("select pg_listening_channels()", "notify {name}, 'idle'")
			a.until("Notification")
			a.query("notify {name}, 'own'", readRow, "unlisten {name}")
			b.query("notify {name}, 'late'")
			a.query("select 1")
		}},
		{name: "session locks", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			const try = "select pg_try_advisory_xact_lock({id})"
			a.query("select pg_advisory_lock({id})", "select pg_advisory_lock({id})", visitRow)
			b.query(try, "select pg_advisory_unlock({id})", "select pg_advisory_unlock_all()", "discard all", try)
			a.query("select pg_advisory_unlock({id})")
			b.query(try)
			a.query("select pg_advisory_unlock({id})")
			b.query(try)
			a.query("begin", "select pg_advisory_lock({id})", "select 1 / 0", "rollback")
			b.query(try)
		}},
		{name: "temporary tables", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			a.query("create temp table {name} (n int)", "insert into {name} values (1)", readRow)
			b.query("select * from {name}", "create temp table {name} as select 2")
			a.execute("select * from {name}", "create index on {name} (n)", "truncate {name}", "drop table {name}")
			b.query("select * from {name}")
		}},
		{name: "a temporary table of a function", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			a.query(createFunction("create temp table {name} as select 'of a'"), "select {name}()")
			for range 2 {
				b.query("select * from {name}")
				p.shuffle()
				a.query("select * from {name}")
			}
		}},
		{name: "a session lock of a trigger does not stay in the pool", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			a.query(`create table {name} (n int); create function {name}() returns trigger language plpgsql
				as $$ begin perform pg_advisory_lock({id}); return new; end $$;
				create trigger lock before insert on {name} for each row execute function {name}()`,
				"insert into {name} values (1)")
			p.shuffle()
			a.query("select pg_advisory_unlock_all()") // a pooled session has lost the lock by now: see docs/guides/sql.md
			b.query("select pg_try_advisory_xact_lock({id})")
		}},
		{name: "held cursors", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			a.query("declare c cursor with hold for "+readTenRows, "fetch 2 from c", "select 1")
			b.query("fetch 2 from c", "close all")
			p.shuffle()
			a.execute("fetch 2 from c", "begin", "move 2 in c", "rollback", "fetch all from c", "close c", "fetch c")
		}},
		{name: "cursors of a transaction", run: func(p *play) {
			a := p.client()
			a.query("declare c cursor for "+readRow, "begin", "declare c cursor for "+readRow+" for update", "fetch c",
				"update users set visits = 7 where current of c", "commit", "fetch c")
			p.shuffle()
		}},
	})
}

// In these scenarios one session is left, so the second client would wait in vain if the first kept it.
func TestSessionStateGivesItsSessionBack(t *testing.T) {
	const leftOver = `select (select count(*) from pg_listening_channels()), to_regclass('{name}'),
		(select count(*) from pg_cursors where is_holdable), (select count(*) from pg_prepared_statements where from_sql),
		(select count(*) from pg_locks where locktype = 'advisory' and objid = {id} and pid = pg_backend_pid())`
	var scenarios []scenario
	for _, state := range []struct{ name, take, giveUp string }{
		{"LISTEN", "listen {name}", "unlisten *"},
		{"a session lock", "select pg_advisory_lock({id})", "select pg_advisory_unlock_all()"},
		{"a temporary table", "create temp table {name} (n int)", "drop table {name}"},
		{"a held cursor", "declare c cursor with hold for select 1", "close c"},
		{"PREPARE", "prepare s as select 1", "deallocate s"},
	} {
		scenarios = append(scenarios, scenario{name: state.name, run: func(p *play) {
			a, b := p.client(), p.client()
			for _, giveUp := range []string{state.giveUp, "discard all"} {
				a.query(state.take, leftOver, giveUp)
				b.query(leftOver)
			}
			a.query(state.take)
			a.w.drop()
			b.query(leftOver)
		}})
	}
	likePostgres(t, append(scenarios, scenario{name: "state that ends with its transaction", run: func(p *play) {
		a, b := p.client(), p.client()
		a.query("begin", "listen {name}", "create temp table {name} (n int)", "rollback")
		b.query(leftOver)
		a.query("begin", "create temp table {name} (n int) on commit drop", "select pg_advisory_xact_lock({id})", "commit")
		b.query(leftOver)
	}}))
}

func TestASessionLockExcludesClientsOfAllSidecars(t *testing.T) {
	c := twoShards(t)
	a, b := connect(t, dsn(c.Sidecars[0].Postgres, "app", "app")), dial(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	// The clients' last statements ran on different shards, and the lock's number is a key of the second.
	home, key := c.keysOn(0, 500, 1)[0], c.keysOn(1, 500, 1)[0]
	a.exec("select from users where id = $1", home)
	b.query(fmt.Sprintf("select from users where id = %d", key))
	a.exec("select pg_advisory_lock($1)", key)
	b.send(msgQuery(fmt.Sprintf("select pg_advisory_lock(%d)", key)))
	connect(t, c.direct(0, "ringside")).await("f\nt",
		"select granted from pg_locks where locktype = 'advisory' and classid = 0 and objid = $1 order by 1", key)
	a.want("t", "select pg_advisory_unlock($1)", key)
	rig.Must(t, differ("the second lock", b.until("Ready"),
		"Columns(pg_advisory_lock:2278) Row() Complete(SELECT 1) Ready(I)"))
}

func TestDDLOfATemporaryTableSparesTheTableThatItHides(t *testing.T) {
	c := twoShards(t)
	a, second := connect(t, c.endpoint()), connect(t, c.direct(1, "app"))
	a.exec("create table hidden (n int)")
	second.exec("insert into hidden values (1)")
	a.exec("create temp table hidden (n int)")
	for _, sql := range []string{"truncate hidden", "alter table hidden add m int", "drop table hidden"} {
		a.exec(sql)
		second.want("1", "select * from hidden")
	}
	a.exec("drop table hidden")
}

func TestSessionModeKeepsEverything(t *testing.T) {
	c := fewSessions(t)
	newCrowd(c, 2)
	a, b := connect(t, dsn(c.First().Postgres, "batch", "app")), connect(t, dsn(c.First().Postgres, "batch", "app"))
	const session = "select pg_backend_pid()"
	own := a.exec(session)
	a.exec(`create sequence session_mode; do $$ begin set app.tenant = 7; end $$; select nextval('session_mode')`)
	if b.exec(session) == own {
		t.Fatalf("both clients are in session %s", own)
	}
	a.want(own+"|7|1", session+", current_setting('app.tenant'), lastval()")
	a.exec("drop sequence session_mode; create sequence pg_temp.numbers; select nextval('numbers')")
	a.close()

	next := connect(t, dsn(c.First().Postgres, "batch", "app"))
	next.want("|NULL", "select coalesce(current_setting('app.tenant', true), ''), to_regclass('numbers')")
	next.wantError("55000", "select lastval()")
}
