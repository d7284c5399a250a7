package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// since reports whether the home shard has at least a major version of PostgreSQL.
func (c *cluster) since(major int) bool {
	return c.admin(0, fmt.Sprintf("select current_setting('server_version_num')::int >= %d0000", major)) == "t"
}

// rightsSQL describes the roles of TestARoleHasTheSameRightsOnEveryShard by what the server lets them do.
const rightsSQL = `select r.rolname, r.rolsuper, r.rolcreaterole, r.rolcreatedb, r.rolbypassrls, r.rolinherit,
	array(select concat_ws(':', g.rolname, pg_has_role(r.oid, g.oid, 'usage'),
			pg_has_role(r.oid, g.oid, 'member with admin option'),
			pg_has_role(r.oid, g.oid, case when current_setting('server_version_num') >= '16' then 'set' else 'member' end))
		from pg_roles g where g.oid <> r.oid and pg_has_role(r.oid, g.oid, 'member') order by 1),
	array(select c from pg_db_role_setting s, unnest(s.setconfig) c where s.setrole = r.oid order by 1)
from pg_roles r where r.rolname in ('app', 'batch', 'other', 'support', 'audit', 'it''s odd') order by 1`

// Guards that the script gives a new server the roles of the home shard, and that differences which exist already are
// named with SQL that removes them, and keep rows from moving until then.
func TestARoleHasTheSameRightsOnEveryShard(t *testing.T) {
	t.Parallel()
	p := plan{config: "invalidation: off"}
	c := startServers(t, p, 2)
	c.admin(0, `create role support; create role audit bypassrls; create role "it's odd";
		alter role app createrole; grant select on users to support; grant audit to app with admin option;
		grant pg_read_all_stats to batch; alter role batch set role = app;
		alter role app in database app set search_path = public, "B"`)
	if c.since(16) {
		c.admin(0, `grant support to other with inherit false; grant "it's odd" to other with inherit true, set false`)
	} else {
		c.admin(0, `alter role other noinherit; grant support, "it's odd" to other`)
	}
	s := c.startSidecars(p, map[string][]string{"id": {"users"}, "tenant": {"orders"}}).First()
	connect(t, c.endpoint()).exec("insert into users select generate_series(1, 40)")

	second := rig.OwnPostgres(t, p.serverSettings())
	c.shards = append(c.shards, &localcluster.Shard{Name: "s2", Server: second})
	connect(t, second.AdminDSN()).exec("alter database app owner to postgres")
	script := filepath.Join(t.TempDir(), "script.sql")
	printed := rig.Command{}.Run(t, s.Binary, "doctor", "-c", s.ConfigFile, "--script", "--for", second.DSN())
	rig.Must(t, os.WriteFile(script, []byte(printed.Succeeds().Stdout), 0o600))
	psql := rig.Command{Env: []string{"PASSWORD_APP=" + password, "PASSWORD_OTHER=" + password, "PASSWORD_BATCH=" + password}}
	for range 2 {
		ran := psql.Run(t, c.postgresTool("psql"), "--no-psqlrc", "--file", script, second.AdminDSN()).Succeeds()
		if ran.Stderr != "" {
			t.Errorf("the script has failed in part: %s", ran)
		}
	}
	c.admin(1, "alter database app owner to app")
	wantSameRights := func(t *testing.T) {
		t.Helper()
		if err := differ("the rights on s2", c.admin(1, rightsSQL), c.admin(0, rightsSQL)); err != nil {
			t.Error(err)
		}
	}
	wantSameRights(t)
	withDump := rig.Command{Env: []string{"RINGSIDE_TOKEN=" + c.Token, "PATH=" + filepath.Dir(c.postgresTool("pg_dump"))}}
	withDump.Run(t, s.Binary, "shard", "add", "s2", config.DSN(second.DSN()).Bare(), "--copy-schema", "--wait",
		"--admin", s.Admin).Succeeds()
	s.MustRun("move", "start", "--vnodes", "0-32767", "--to", "s2", "--wait")
	clerk := connect(t, dsn(s.Postgres, "other", "app"))
	if rows, err := clerk.try(fmt.Sprint("select id from users where id = ", c.keysOn(1, 1, 1)[0])); sqlState(err) != "42501" {
		t.Errorf("a role that must SET ROLE first has got %q and %v", rows, err)
	}

	statusCure := func() (cure string) {
		_, problem, _ := strings.Cut(s.Run("status").Stdout, "fix: as a superuser, run `")
		cure, _, _ = strings.Cut(problem, "`")
		return cure
	}
	doctorCure := func() (cure string) {
		type finding struct {
			Kind  string
			Cures []struct{ Commands []string }
		}
		printed := rig.Command{}.Run(t, s.Binary, "doctor", "-c", s.ConfigFile, "--json")
		for _, f := range rig.Decode[struct{ Findings []finding }](t, printed.Stdout).Findings {
			if f.Kind == "roles" {
				cure += strings.Join(f.Cures[0].Commands, "\n")
			}
		}
		return cure
	}
	// This has what the released script has left, and what an operator may have done on one server only.
	drift := `alter role app nocreaterole; revoke admin option for audit from app; alter role other inherit;
		alter role other bypassrls; grant pg_read_all_data to other;
		drop owned by "it's odd"; drop role "it's odd";`
	if c.since(16) {
		drift = "grant support to other with inherit true;" + drift +
			"grant support to app with admin true; grant support to other with inherit true granted by app;"
	}
	for name, cureOf := range map[string]func() string{"status": statusCure, "doctor": doctorCure} {
		t.Run(name, func(t *testing.T) {
			rig.Eventually(t, func() error { return differ("the cure of equal roles", cureOf(), "") })
			c.admin(1, drift)
			for _, vnodes := range []string{"32768-32800", "0-65535"} {
				moved := s.Run("move", "start", "--vnodes", vnodes, "--to", "s2", "--wait")
				if moved.Code == 0 || !strings.Contains(moved.String(), "nobypassrls") {
					t.Fatalf("rows must not move to a shard that gives more rights: %s", moved)
				}
			}
			var cure string
			rig.Await(t, "the cure", func() bool {
				cure = cureOf()
				return cure != ""
			})
			c.admin(1, cure)
			wantSameRights(t)
			rig.Eventually(t, func() error { return differ("the cure afterwards", cureOf(), "") })
		})
	}
}

// Guards that only the roles which a client can act as may use the schema ringside, so that the others can be dropped.
func TestOnlyRolesThatClientsAssumeGetTheSchema(t *testing.T) {
	c := oneShard(t)
	c.admin(0, "alter role app createrole; create role auditor; grant usage on schema ringside to auditor")
	t.Cleanup(func() { c.admin(0, "alter role app nocreaterole; drop owned by auditor; drop role auditor") })
	app := connect(t, c.endpoint())
	const holders = `select string_agg(rolname, ' ' order by rolname) from pg_roles
		where rolname in ('auditor', 'guest', 'keeper', 'staff') and has_schema_privilege(oid, 'ringside', 'usage')`
	direct := connect(t, c.direct(0, "postgres"))

	app.exec("create role guest; create role staff; create role keeper; grant staff, keeper to app")
	direct.exec("grant auditor to app")
	direct.await("t", "select has_schema_privilege('staff', 'ringside', 'usage')")
	direct.want("auditor keeper staff", holders)
	app.exec("drop role guest")
	app.exec("set role staff; reset role")
	if refusal := app.wantError("2BP01", "drop role staff"); !strings.Contains(refusal.Hint, "Revoke the role") {
		t.Errorf("the error has no cure: %+v", refusal)
	}

	// A grant without the mark may be an operator's, so doctor only names it.
	doctor := func() string {
		return rig.Command{}.Run(t, c.First().Binary, "doctor", "-c", c.First().ConfigFile, "--json").Stdout
	}
	app.exec("create role former")
	direct.exec("grant usage on schema ringside to former")
	const cure = "revoke usage on schema ringside from former;"
	if said := doctor(); strings.Contains(said, cure) != c.since(16) || strings.Contains(said, "from staff") {
		t.Errorf("doctor must name the grant to a role that the user only administers, and no other: %s", said)
	}
	direct.exec(cure)
	app.exec("drop role former")

	direct.exec("alter table orders owner to keeper; revoke auditor from app")
	t.Cleanup(func() { c.admin(0, "alter table orders owner to app; drop owned by keeper; drop role keeper") })
	app.exec("revoke staff, keeper from app")
	direct.await("auditor keeper", holders)
	app.exec("drop role staff")
}

// Guards that a statement on what a server's databases share runs once on each server, or is refused at once.
func TestStatementsOnRolesWhereShardsShareAServer(t *testing.T) {
	t.Parallel()
	p := plan{shards: 2, maxConnections: 12, config: "invalidation: off"}
	c := startServers(t, p, 2)
	for _, shard := range c.shards {
		server := connect(t, shard.AdminDSN())
		server.exec("create database twin template app owner app")
		server.exec("alter role app superuser")
		twin := strings.Replace(shard.DSN(), "/app", "/twin", 1)
		c.Plan.Shards = append(c.Plan.Shards, rig.Shard{DSN: twin, MaxConnections: p.maxConnections})
	}
	c.startSidecars(p, map[string][]string{"id": {"users"}})
	wantOnBoth := func(rows, sql string) {
		t.Helper()
		for shard := range c.shards {
			rig.Must(t, differ(sql, c.admin(shard, sql), rows))
		}
	}
	app := connect(t, c.endpoint())
	app.exec("set allow_in_place_tablespaces = on")
	for _, sql := range []string{
		"create role visitor", "create user guest; grant visitor to guest", "alter role guest createdb",
		"alter role guest set work_mem = '1MB'", "comment on role guest is 'welcome'", "alter role guest rename to caller",
		"grant set on parameter log_statement to caller", "create tablespace cold location ''",
		"grant create on tablespace cold to caller", "alter tablespace cold set (seq_page_cost = 2)",
		"alter tablespace cold owner to caller", "alter tablespace cold rename to icy", "drop tablespace icy",
		"grant select on users to visitor",
		"alter role caller in database app set work_mem = '2MB'", "alter database app set work_mem = '3MB'",
	} {
		app.exec(sql)
	}
	wantOnBoth("t|{work_mem=1MB}|welcome|t", `select rolcreatedb, rolconfig, shobj_description(oid, 'pg_authid'),
		has_table_privilege(oid, 'users', 'select') from pg_roles where rolname = 'caller'`)
	wantOnBoth("app|{work_mem=2MB}\napp|{work_mem=3MB}\ntwin|{work_mem=2MB}\ntwin|{work_mem=3MB}", `select datname, setconfig
		from pg_db_role_setting join pg_database d on d.oid = setdatabase where setconfig::text ~ 'work_mem' order by 1, 2`)

	for _, sql := range []string{
		"create role early; grant select on users to early",
		"create role early; grant usage on schema public to early",
		"do $$ begin create role early; end $$",
		"drop owned by caller", // both sessions of a server revoke its right to the parameter
	} {
		if refusal := app.wantError("0A000", sql); refusal.Hint == "" {
			t.Errorf("%s: the refusal has no cure: %v", sql, refusal)
		}
	}
	app.exec("revoke set on parameter log_statement from caller; revoke visitor from caller")
	app.exec("drop owned by visitor, caller")
	app.exec("drop role visitor, caller")
	wantOnBoth("", "select rolname from pg_roles where rolname in ('early', 'visitor', 'caller')")
}
