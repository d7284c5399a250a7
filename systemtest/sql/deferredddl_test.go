package sql

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// These tests are of DDL after which no sidecar reads the catalogs at once.

// anyDescription matches the descriptions of all tables: a sidecar's own, a transaction's, and those of a review.
const anyDescription = "with recursive (guarded|oid_type)"

// A sidecar reads the catalogs by itself at most once a second, so on a busy machine some readings meet the statements.
// Each repetition used to cause at least one.
func TestDDLOfHomeTablesHasNoCatalogsDescribed(t *testing.T) {
	const setter = `create function set_tenant(t text) returns text language sql
		as $$ select set_config('app.tenant', t, false) $$;
		create table old (id int primary key);
		create function count_old() returns bigint language sql as 'select count(*) from old'`
	for name, c := range map[string]struct {
		shards  int
		sharded map[string][]string
		// Beside a sharded table the sidecar judges a function's body, so a call waits for a reading if the body's table
		// has changed.
		descriptionsPerCall int
	}{
		"no sharded table": {1, map[string][]string{}, 0},
		"two shards":       {2, map[string][]string{"id": {"users"}, "tenant": {"orders"}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := plan{
				sidecars: 2, shards: c.shards, schema: setter,
				settings: map[string]string{"shared_preload_libraries": "pg_stat_statements"},
			}
			cl := startServers(t, p, 1)
			if c.shards == 1 {
				cl.Plan.Keyspaces = nil
			}
			admin := connect(t, cl.direct(0, "postgres"))
			admin.exec("create extension pg_stat_statements")
			cl.startSidecars(p, c.sharded)
			a, b := connect(t, cl.endpoint()), connect(t, dsn(cl.Sidecars[1].Postgres, "app", "app"))
			a.exec("select count_old()")
			b.exec("select count_old()")
			descriptions := func() int {
				n, err := strconv.Atoi(admin.exec(
					"select coalesce(sum(calls), 0)::int8 from pg_stat_statements where query ~ $1", anyDescription))
				rig.Must(t, err)
				return n
			}

			repeat := func(descriptionsEach int, statements ...string) {
				t.Helper()
				const repetitions = 12
				before, began := descriptions(), time.Now()
				for i := range repetitions {
					for _, sql := range statements {
						a.exec(strings.ReplaceAll(sql, "$", fmt.Sprint(i)))
					}
					b.exec("select from old")
				}
				needed := descriptionsEach * repetitions
				periodic := len(cl.Sidecars) * (int(time.Since(began)/time.Second) + 2)
				if n := descriptions() - before; n > needed+periodic {
					t.Errorf("%d descriptions, want at most %d, and the %d that the sidecars may make by themselves",
						n, needed, periodic)
				}
			}
			repeat(0,
				"create table m$ (id serial primary key, o int references old on delete cascade, at date default now())",
				"create index on m$ (o)", "insert into m$ default values", "select * from m$", "truncate m$",
				"alter table old add n$ int", "select * from old",
				"begin; alter table old drop n$; insert into old values ($); commit",
				"drop table m$", "drop table if exists never")
			repeat(c.descriptionsPerCall, "alter table old add n$ int", "select count_old()", "alter table old drop n$")
		})
	}
}

// In each scenario the sidecar knows a function that sets the tenant, and DDL that defines no code leads to it.
func TestASettingBehindNewDDLFollowsItsClient(t *testing.T) {
	const (
		known = `create function {name}(r {name}) returns text language sql
				as $$ select set_config('app.tenant', '7', false) $$;
			create function {name}_fire() returns trigger language plpgsql
				as $$ begin perform {name}(null); return new; end $$;
			create table {name}_child (n int, r {name});`
		create  = "create table {name}_new (n int unique, t text, r {name})"
		insert  = "insert into {name}_new (n) values (1)"
		trigger = " for each row execute function {name}_fire()"
	)
	after := func(name, definitions string, statements ...string) scenario {
		s := followsItsClient(name, 1, known+definitions, statements...)
		follow := s.run
		s.run = func(p *play) {
			follow(p)
			p.actors[0].query("set client_min_messages = warning",
				"drop table if exists {name}_new, {name}_child, {name}_model, {name} cascade; drop function {name}_fire")
		}
		return s
	}
	scenarios := []scenario{
		after("a default", "", "create table {name}_new (n int, t text default {name}(null))", insert),
		after("a later default", "", create, "alter table {name}_new alter t set default {name}(null)", insert),
		after("a trigger", "", create, "create trigger t before insert on {name}_new"+trigger, insert),
		after("a policy", "", create, "create policy p on {name}_new using ({name}(null) = '7')",
			"alter table {name}_new enable row level security, force row level security", insert),
		after("a rule", "", create, "create rule r as on insert to {name}_new do also select {name}(null)", insert),
		after("in one transaction", "", "begin", create, "create trigger t before insert on {name}_new"+trigger, insert, "commit"),
		after("created again", create, "drop table {name}_new",
			"create table {name}_new (n int check ({name}(null) = '7'))", insert),
		after("a copy", "create table {name}_model (n int, t text default {name}(null))",
			"create table {name}_new (like {name}_model including all)", insert),
		after("a view", "create view {name}_inner as select {name}(null)",
			"create view {name}_outer as table {name}_inner", "table {name}_outer"),
		after("an enabled trigger", "create trigger t before insert on {name}_child"+trigger+
			"; alter table {name}_child disable trigger t",
			"alter table {name}_child enable trigger t", "insert into {name}_child values (1)"),
		after("a cascade", "create trigger t before update on {name}_child"+trigger+";"+create+";"+insert+
			"; insert into {name}_child values (1)",
			"alter table {name}_child add foreign key (n) references {name}_new (n) on update cascade",
			"update {name}_new set n = 2"),
	}
	likePostgres(t, scenarios)

	// Beside a sharded table, most of this DDL has the catalogs read for the sake of routing.
	few := plan{maxConnections: 5, queryWait: "20s", config: "invalidation: off"}
	unsharded := startServers(t, few, 1)
	unsharded.Plan.Keyspaces = nil
	unsharded.startSidecars(few, map[string][]string{})
	for _, s := range scenarios {
		t.Run(s.name+"/no sharded table", func(t *testing.T) {
			c := unsharded.handle(t)
			compare(c, 0, newCrowd(c, s.sessions), s.run)
		})
	}
}

// P10: a sidecar that has not read the catalogs after DDL of a home table answers as one that has.
func TestDeferredDDLCountsOnEverySidecarAtOnce(t *testing.T) {
	c := twoShards(t)
	a, b := connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	away := c.keysOn(1, 81000, 1)[0]
	a.exec(fmt.Sprintf(`insert into users values (%d, 'away');
		create schema first;
		create table extra (id bigint, a int default 1);
		create view extras as select id from extra`, away))
	defer a.exec(fmt.Sprintf("drop schema first cascade; drop table extra cascade; delete from users where id = %d", away))
	a.exec(fmt.Sprintf("insert into extra values (%d)", away))

	// The sidecar spells out the columns of a statement that several shards run.
	const join = "select e.* from users u join extra e on e.id = u.id"
	for _, step := range []struct{ ddl, want string }{
		{"alter table extra add b int default 2", "|1|2"},
		{"alter table extra rename a to c", "|1|2"},
		{"alter table extra drop c", "|2"},
		{"alter table extra alter b type text using 'text'", "|text"},
	} {
		a.exec(step.ddl)
		b.want(fmt.Sprint(away, step.want), join)
		a.want(fmt.Sprint(away, step.want), join)
	}

	// A table that is created again has another sequence.
	for range 2 {
		a.exec("create table first.again (id serial, n int)")
		b.exec("insert into first.again (n) values (1), (2)")
		b.want("2|2", "select lastval(), currval('first.again_id_seq')")
		b.want("away", "select name from users, first.again where n = 1 and name = 'away'")
		a.exec("drop table first.again")
		b.wantError("42P01", "table first.again")
	}

	// A new table hides one of its name, sharded or not, until it is dropped.
	b.exec("set search_path = first, public")
	for _, table := range []string{"extra", "users"} {
		count := fmt.Sprintf("select count(*) from %s where id = $1", table)
		b.want("1", count, away)
		a.exec("create table first." + table + " (id bigint)")
		b.want("0", count, away)
		a.exec("drop table first." + table)
		b.want("1", count, away)
	}

	// A migration is still reviewed if it only leads to a sharded table.
	a.exec("create function first.users() returns bigint language sql as 'select count(*) from public.users'")
	a.wantError("0A000", "create table first.counts (n bigint default first.users())")
}

// P3, for a table whose name the sidecar's schema still has for the one that was dropped.
func TestACachedTableThatIsCreatedAgainHasNoOldResult(t *testing.T) {
	t.Parallel()
	p := resultsPlan(2, 1).withSettingsOfInit()
	p.endpoint = append(p.endpoint, "cache_new_tables: true")
	c := startServers(t, p, 1).startSidecars(p, map[string][]string{})
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	for i := range 2 {
		writer.exec("create table public.again (n int)")
		r.want("", "table again")
		writer.exec(fmt.Sprintf("insert into again values (%d)", i))
		r.hit(fmt.Sprint(i), "table again")
		writer.exec("alter table again add m int default 5")
		r.hit(fmt.Sprint(i, "|5"), "select * from again")
		writer.exec("update again set m = 6")
		r.want(fmt.Sprint(i, "|6"), "select * from again")
		writer.exec("drop table again")
		r.wantError("42P01", "select * from again")
	}
}
