package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// triggerOn defines a row trigger of a table that runs body.
func triggerOn(table, body string) string {
	return fmt.Sprintf(`create function on_%[1]s() returns trigger language plpgsql
		as $f$ begin %[2]s; return new; end $f$;
		create trigger on_%[1]s before insert or update on %[1]s for each row execute function on_%[1]s();`, table, body)
}

// Guards P10: state that code leaves in a session stays with its client, and with no other, until that client leaves.
func TestStateOfCodeLastsAsOnOneServer(t *testing.T) {
	t.Parallel()
	c := start(t, plan{maxConnections: 5, defaultLimits: true, config: "verify_rate: 0"})
	const (
		lock    = "pg_try_advisory_lock(4711)"
		locking = "create function locking(int) returns bool language sql as 'select " + lock + "';"
		insert  = "insert into t values (1)"
		hasLock = `select count(*), count(*) filter (where pid = pg_backend_pid()) from pg_locks
			where locktype = 'advisory' and objid = 4711`
	)
	for _, test := range []struct{ name, definitions, statement, probe string }{
		{"a trigger", triggerOn("t", "perform "+lock), insert, hasLock},
		{"a trigger that fails", triggerOn("t", "perform "+lock+"; raise 'no'"), insert, hasLock},
		{"a rollback", triggerOn("t", "perform "+lock), "begin; " + insert + "; rollback", hasLock},
		{"a trigger that is rolled back", "", "begin;" + triggerOn("t", "perform "+lock) + insert + "; rollback", hasLock},
		{"a known function's trigger that is rolled back", triggerOn("t", "perform "+lock) + "drop trigger on_t on t",
			"begin; create trigger on_t before insert on t execute function on_t();" + insert + "; rollback", hasLock},
		{"dynamic SQL", triggerOn("t", "execute 'select "+lock+"'"), insert, hasLock},
		{"a trigger's condition", `create trigger w before insert on t for each row when (not ` + lock + `)
			execute function suppress_redundant_updates_trigger()`, insert, hasLock},
		{"a view", "create view v as select " + lock, "table v", hasLock},
		{"a view's function", locking + "create view v as select locking(1)", "table v", hasLock},
		{"a policy", insert + "; alter table t enable row level security, force row level security;" +
			"create policy p on t using (" + lock + ")", "table t", hasLock},
		{"a default", "alter table t add locked bool; alter table t alter locked set default " + lock, insert, hasLock},
		{"a constraint", "alter table t add check (" + lock + ")", insert, hasLock},
		{"a rule", "create rule r as on insert to t do also select " + lock, insert, hasLock},
		{"an operator", locking + "create operator ### (function = locking, rightarg = int)", "select ### 1", hasLock},
		{"an operator of a built-in function", "create operator ### (function = pg_try_advisory_lock, rightarg = int8)",
			"select ### 4711", hasLock},
		{"an operator in a trigger", locking + "create operator ### (function = locking, rightarg = int);" +
			triggerOn("t", "perform ### 1"), insert, hasLock},
		{"a cast", `create type e as enum ('a'); create function to_e(int) returns e language sql
			as $$ select 'a'::e where ` + lock + ` $$; create cast (int as e) with function to_e`, "select 1::e", hasLock},
		{"a domain", "create domain d as int check (" + lock + ")", "select 1::d", hasLock},
		{"a column's domain", "create domain d as int check (" + lock + "); create table u (n d)",
			"insert into u values (1)", hasLock},
		{"a view's domain", locking + "create domain d as int check (locking(value)); create view v as select 1::d",
			"table v", hasLock},
		{"a temporary table", triggerOn("t", "create temp table seen as select 7"), insert, "table seen"},
		{"a held cursor", triggerOn("t", "execute 'declare held cursor with hold for values (1), (2), (3)'"), insert,
			"fetch held"},
		{"LISTEN", triggerOn("t", "listen news"), insert, "select pg_listening_channels()"},
		{"PREPARE", triggerOn("t", "prepare seven as select 7"), insert, "execute seven"},
		{"DEALLOCATE", triggerOn("t", "prepare seven as select 7"), insert, "deallocate seven"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := c.handle(t)
			story := func(dsn string, shuffle func()) string {
				dsn += "&search_path=own"
				owner := connect(t, dsn)
				owner.exec("drop schema if exists own cascade; create schema own; create table t (n int);" + test.definitions)
				owner.close()
				a, b := connect(t, dsn), connect(t, dsn)
				told := []string{a.outcome(test.statement)}
				for range 2 {
					told = append(told, b.outcome(test.probe))
					shuffle()
					told = append(told, a.outcome(test.probe))
				}
				a.close()
				direct := connect(t, c.direct(0, "app"))
				direct.await("0|0", hasLock)
				told = append(told, b.outcome(test.probe))
				b.close()
				direct.exec("drop schema own cascade")
				return strings.Join(told, "; ")
			}
			want := story(c.direct(0, "app"), func() {})
			rig.Must(t, differ("the clients", story(c.endpoint(), newCrowd(c, 2).shuffle), want))
		})
	}
}

// Guards P10: a lock or a statement that code would leave in a session of another shard excludes and serves nobody who
// looks for it on the home shard, so both ports refuse such code there.
func TestStateOfCodeIsRefusedAwayFromHome(t *testing.T) {
	t.Parallel()
	const lock = "pg_try_advisory_lock(4711)"
	tables := map[string]string{
		"by_default":    "alter table {t} add locked bool default " + lock,
		"by_constraint": "alter table {t} add check (pg_try_advisory_xact_lock(4711))",
		"by_condition": "create trigger w before insert on {t} for each row when (not " + lock + ") " +
			"execute function suppress_redundant_updates_trigger()",
		"by_domain":   "create domain d as int check (" + lock + "); alter table {t} add n d",
		"by_policy":   "alter table {t} enable row level security; create policy p on {t} using (" + lock + ")",
		"by_function": "alter table {t} enable row level security; create policy p on {t} using (locking())",
		"by_view":     "create view v as select " + lock + ";" + triggerOn("by_view", "perform from v"),
		"by_prepare":  triggerOn("by_prepare", "prepare seven as select 7"),
	}
	p := plan{shards: 2, defaultLimits: true, config: "verify_rate: 0", sharded: map[string]string{},
		schema: "create function locking() returns bool language sql as 'select " + lock + "';"}
	for name := range tables {
		p.schema += "create table " + name + " (id int8 primary key, body text); grant all on " + name + " to other;"
		p.sharded[name] = "id"
	}
	p.keyspaces = []string{`{ name: d, pattern: "d:{id:int}", table: by_default, value: body, ttl: 10m }`}
	c := start(t, p)
	for shard := range c.shards {
		for name, definitions := range tables {
			c.admin(shard, "set role app; "+strings.ReplaceAll(definitions, "{t}", name))
		}
		c.admin(shard, "grant select on v to other; set role app; create view ids as select id, "+lock+" from users")
	}
	home, away := c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]
	connect(t, c.endpoint()).exec("create function has_the_catalogs_read() returns int return 1")
	for name := range tables {
		other := connect(t, dsn(c.First().Postgres, "other", "app"))
		for id, want := range map[int64]string{home: "", away: "error 0A000"} {
			if got := other.outcome(fmt.Sprintf("insert into %s values (%d)", name, id)); got != want {
				t.Errorf("%s, id %d: got %q, want %q", name, id, got, want)
			}
		}
		other.exec("discard all")
	}
	var got string
	rig.Await(t, "the Redis port's reading of the catalogs", func() bool {
		got = c.First().Try("SET", fmt.Sprint("d:", away), "x")
		return !strings.Contains(got, "TRYAGAIN")
	})
	if !strings.Contains(got, "BADROW") {
		t.Errorf("the Redis port says %q, want BADROW", got)
	}
	app := connect(t, c.endpoint())
	app.exec("insert into users values ($1)", away)
	if got := app.outcome("table ids"); got != "error 0A000" {
		app.want("t", "select pg_advisory_unlock(4711)")
	}
	app.exec(`create table emptied (); create function on_truncate() returns trigger language plpgsql
		as $$ begin perform ` + lock + `; return null; end $$;
		create trigger t before truncate on emptied execute function on_truncate()`)
	app.exec("truncate emptied")
	app.want("t", "select pg_advisory_unlock(4711)")
	rig.Must(t, differ("locks on s2", c.admin(1, "select count(*) from pg_locks where objid = 4711"), "0"))
}

// Guards P10: the Redis port's clients share sessions, so what a write's trigger leaves in one ends with the write.
func TestAWriteOfTheRedisPortLeavesNothingInItsSession(t *testing.T) {
	t.Parallel()
	const schema = `create table jobs (id int primary key, body text, at timestamptz default '2026-01-01 00:00Z');`
	body := `if not pg_try_advisory_lock(4711) or current_setting('app.job', true) <> '' then raise 'leaked'; end if;
		create temp table seen (); prepare seven as select 7; listen news;
		execute 'declare held cursor with hold for select 1';
		perform set_config('app.job', 'mine', false), set_config('timezone', 'Asia/Tokyo', false);
		if new.body = 'bad' then raise 'bad'; end if`
	for name, route := range map[string]func(*testing.T, string) string{
		"direct":          func(_ *testing.T, dsn string) string { return dsn },
		"behind a pooler": transactionPooler,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := rig.OwnPostgres(t, nil)
			admin := connect(t, server.DSN())
			admin.exec(schema + triggerOn("jobs", body))
			s := rig.Start(t, rig.Plan{
				Catalog: server.DSN(), Shards: []rig.Shard{{DSN: route(t, server.DSN()), MaxConnections: 10}},
				Caches: []rig.Cache{{Addr: rig.Redis(t).Addr()}}, Config: "verify_rate: 0\ninvalidation: off",
				Keyspaces: []string{`{ name: job, pattern: "job:{id:int}", table: jobs, ttl: 10m }`},
			}, 1).First()
			for id, value := range []string{"a", "bad", "b", "c", "bad", "d"} {
				key := fmt.Sprint("job:", id)
				got := s.Try("SET", key, `{"body":"`+value+`"}`)
				if (got == "OK") != (value != "bad") || strings.Contains(got, "leaked") {
					t.Errorf("SET of %s: %s", value, got)
				}
				admin.want("0", "select count(*) from pg_locks where objid = 4711")
				if got := s.Try("GET", key); value != "bad" && !strings.Contains(got, "2026-01-01T00:00:00+00:00") {
					t.Errorf("GET of %s: %s", value, got)
				}
			}
		})
	}
}

// Guards P14: a trigger that leaves nothing in its session costs the shard no look at that session, and no cleaning.
func TestAnOrdinaryTriggerCostsNoStatementAboutState(t *testing.T) {
	t.Parallel()
	c := start(t, plan{defaultLimits: true, config: "verify_rate: 0",
		settings: map[string]string{"shared_preload_libraries": "pg_stat_statements"},
		schema:   triggerOn("notes", "new.body := now(); execute format('select %L', new.body)")})
	c.admin(0, "create extension pg_stat_statements")
	app, admin, id := connect(t, c.endpoint()), connect(t, c.direct(0, "postgres")), 0
	statementsOfWrites := func(n int) string {
		admin.exec("select pg_stat_statements_reset()")
		for range n {
			id += 2
			app.exec("insert into notes values ($1)", id)
			c.First().Want("OK", "SET", fmt.Sprint("note:", id+1), "x")
		}
		return admin.exec("select query from pg_stat_statements where query ~ 'pg_listening_chann[e]ls|discard t[e]mp'")
	}
	// Until the sidecar has read the catalogs, it takes all code for such that may leave state.
	rig.Await(t, "a write without them", func() bool { return statementsOfWrites(1) == "" })
	rig.Must(t, differ("the statements", statementsOfWrites(50), ""))
}
