package sql

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// A partialOutage is a cluster of three shards, of which one, or the catalog, is taken away.
type partialOutage struct {
	*cluster
	relays  []*rig.Relay      // before each shard, and then before the catalog
	ids     []int64           // of a row on each shard
	answers map[string]string // of a healthy cluster, by statement
}

const theCatalog = 3

// needNoShard are what pools and drivers send, and other statements that need no particular shard.
var needNoShard = []string{
	"select 1", "", "-- ping", "select version(), current_schema(), current_user, current_database()",
	"show transaction isolation level", "select pg_is_in_recovery()", "set work_mem = '7MB'", "show work_mem",
	"select set_config('app.tenant', '7', false)", "reset all", "discard all", "deallocate all",
	"select setting from pg_settings where name = 'max_index_keys'",
	"select pg_advisory_unlock_all(); close all; unlisten *; reset all",
	"set session authorization default; discard sequences; discard temp",
	"begin; commit", "begin; set local work_mem = '8MB'; select 1; savepoint s; commit",
	"begin isolation level repeatable read read only; select 1; commit",
	"select 'low'::tone, array['high'::tone], 'a=>1'::hstore, 3::small",
	"select name from countries", "begin; select upper(name) from countries; commit",

	`select t.oid, t.typname, t.typelem, t.typdelim, t.typinput, r.rngsubtype, t.typtype, t.typbasetype
		from pg_type as t left join pg_range as r on oid = rngtypid
		where t.typname in ('int4', 'hstore') or t.typtype in ('r', 'e', 'd') order by 1`,
	`select b.oid, b.typarray from pg_catalog.pg_type a left join pg_catalog.pg_type b on b.oid = a.typelem
		where a.typcategory = 'A' group by b.oid, b.typarray order by b.oid`,
	`select pg_type.oid, typinput = 'pg_catalog.array_in'::regproc, nspname from pg_type
		join pg_namespace n on typnamespace = n.oid where typname in ('_hstore', 'only_home') order by 1`,
	"select enumtypid, enumlabel from pg_enum order by 1, enumsortorder", "select 'tone[]'::regtype::oid",
}

// byKey need the shards of the rows $a and $b.
var byKey = []string{
	"select name from users where id = $a", "select tone, tones, tags, n from pets where id = $a",
	"select name from labels where id = $a", "select c.name from pets p, countries c where p.id = $b",
	"update pets set n = 3 where id = $a returning tone",
	"begin; select 1; update users set visits = 1 where id = $a; select name from countries; " +
		"select oid from pg_type where typname = 'tone'; update users set visits = 1 where id = $b; commit",
	"begin isolation level repeatable read read only; select n from pets where id = $a; " +
		"select n from pets where id = $b; commit",
}

// needHome would be wrong on another shard.
var needHome = []string{
	"select from notes", "select nextval('tickets')", "select count(*) from users", "select pg_advisory_lock(1)",
	"listen news", "create temp table scratch (n int)", "update countries set name = 'x'",
	"select from countries for update", "select xmin from countries", "select from nowhere",
	"select oid from pg_class", "select 'users'::regclass::oid", "select * from pg_type",
	"select format_type(oid, null) from pg_type", "select oid::regtype from pg_type", "select pg_current_wal_lsn()",
	"begin; select 1; select txid_current()", "begin isolation level repeatable read read only; select txid_current()",
	"update pets set chip = 'unique' where id = $a",
}

func startPartialOutage(t *testing.T) *partialOutage {
	c := startServers(t, plan{shards: 3, defaultLimits: true, keyspaces: []string{
		cachedKeyspace("labels", "{id:int}", "value: name"),
	}}, 2)
	o := &partialOutage{cluster: c, answers: map[string]string{}}
	for i := range c.shards {
		c.admin(i, strings.Repeat("create type skipped as enum (); drop type skipped; ", i)+`create extension hstore;
			set role app; create type tone as enum ('low', 'high');
			create domain small as int default 1 check (value < 9);
			create table pets (id bigint primary key, tone tone, tones tone[], tags hstore, n small, chip text unique);
			create table countries (code text primary key, name text); create sequence tickets;
			create table labels (id bigint primary key, name text)`)
		relay, dsn := rig.RelayDSN(t, c.Plan.Shards[i].DSN, nil)
		o.relays, c.Plan.Shards[i].DSN = append(o.relays, relay), dsn
	}
	relay, dsn := rig.RelayDSN(t, c.Plan.Catalog, nil)
	o.relays, c.Plan.Catalog = append(o.relays, relay), dsn
	c.admin(0, "create type only_home as enum ('here'); insert into countries values ('fi', 'Finland')")
	first := c.Add().MustStart()
	first.MustRun("table", "shard", "--wait", "--by", "id", "users", "pets", "labels")
	first.MustRun("table", "shard", "--wait", "--by", "tenant", "orders")
	first.MustRun("table", "reference", "--wait", "countries")
	first.MustRun("table", "cache", "--wait", "users", "countries")
	app := connect(t, c.endpoint())
	for i := range c.shards {
		o.ids = append(o.ids, c.keysOn(i, 1, 1)[0])
		app.exec(fmt.Sprintf(`insert into users values (%[1]d, 'Ann'); insert into labels values (%[1]d, 'red');
			insert into pets values (%[1]d, 'low', '{high}', 'a=>1', 3)`, o.ids[i]))
	}
	return o
}

// Promise P11 for the SQL port, and P10: an answer during an outage is that of the healthy cluster.
func TestAnOutageStopsOnlyWhatNeedsItsServer(t *testing.T) {
	t.Parallel()
	shared := startPartialOutage(t)
	rig.Soak(t)
	for _, of := range []struct {
		name   string
		lost   int
		silent bool
	}{
		{"the home shard is killed", 0, false}, {"the home shard is silent", 0, true},
		{"the catalog is unreachable", theCatalog, false}, {"the catalog is silent", theCatalog, true},
		{"another shard is killed", 1, false}, {"another shard is silent", 1, true},
	} {
		t.Run(of.name, func(t *testing.T) {
			o := *shared
			o.cluster = shared.handle(t)
			o.awaitAllShardsServed()
			idle := o.Add().MustStart() // it has served no statement
			defer idle.MustStop()
			connect(t, dsn(idle.Postgres, "other", "app")).exec("explain (route) select 1") // it has the schema then
			for _, sql := range o.statements(of.lost) {
				if o.answers[sql] = o.answer(dial(t, o.endpoint()), sql); strings.Contains(o.answers[sql], "Error(") {
					t.Fatalf("%s: %s", sql, o.answers[sql])
				}
			}
			o.awaitCopiesOfHome()
			early, locker := dial(t, o.endpoint()), dial(t, o.endpoint())
			locker.query("select pg_advisory_lock(2)")

			defer o.lose(of.lost, of.silent)()
			if of.silent { // the sidecar has not noticed yet
				rig.Must(t, differ("a health check", early.query("select 1"), selectedOne))
			}
			if of.lost == 0 {
				rig.Must(t, differ("the holder of a lock", locker.until("Ready"), "Fatal(08006) Closed"))
			}
			o.check(o.First(), of.lost)
			o.check(idle, of.lost)
			fresh := o.Add().MustStart()
			defer fresh.MustStop()
			o.check(fresh, of.lost)
		})
	}
	t.Run("drivers connect without the home shard", func(t *testing.T) {
		o := *shared
		o.cluster = shared.handle(t)
		defer o.lose(0, false)()
		pet := fmt.Sprint(o.ids[1])
		python := rig.Interpreter(t, "python3", "-c", "import psycopg2, psycopg, asyncpg")
		runApp(t, o.cluster, python, "testdata/drivers/without_home.py", pet)
		ruby := rig.Interpreter(t, "ruby", "-e", `gem "activerecord"; gem "pg"`)
		runApp(t, o.cluster, ruby, "testdata/drivers/without_home.rb", pet)
		runApp(t, o.cluster, "java", "--class-path", jdbcJar(), "testdata/drivers/WithoutHome.java", pet)
	})
}

// awaitCopiesOfHome returns when the other shards have the description of the home shard that a new sidecar needs.
func (o *partialOutage) awaitCopiesOfHome() {
	stamp := o.admin(0, pgcatalog.StampSQL)
	for shard := 1; shard < len(o.shards); shard++ {
		connect(o, o.direct(shard, "postgres")).await(stamp,
			"select stamp from ringside.home_catalog where own_stamp = ("+pgcatalog.StampSQL+")")
	}
}

// lose takes a server away. The catalog is on the home shard's.
func (o *partialOutage) lose(server int, silent bool) (restore func()) {
	relays := []*rig.Relay{o.relays[server]}
	if server == 0 {
		relays = append(relays, o.relays[theCatalog])
	}
	if !silent && server != theCatalog {
		rig.Must(o, o.shards[server].Kill())
		return func() { rig.Must(o, o.shards[server].Restart(o.Context())) }
	}
	for _, r := range relays {
		if silent {
			r.Hold(rig.ToServer, rig.ToClient)
		} else {
			r.Refuse()
		}
	}
	return func() {
		for _, r := range relays {
			r.Heal()
		}
	}
}

// onOthers puts rows of two shards that are not lost into a statement.
func (o *partialOutage) onOthers(lost int, sql string) string {
	a, b := o.ids[1], o.ids[2]
	if lost == 1 {
		a = o.ids[0]
	}
	return strings.NewReplacer("$a", fmt.Sprint(a), "$b", fmt.Sprint(b)).Replace(sql)
}

func (o *partialOutage) statements(lost int) (all []string) {
	for _, sql := range slices.Concat(byKey, needNoShard) {
		all = append(all, o.onOthers(lost, sql))
	}
	return all
}

// answer sends a statement as a Query, as an unnamed statement, and as one that is prepared and described first.
func (o *partialOutage) answer(w *wire, sql string) string {
	defer w.drop()
	answer := w.query(sql)
	if strings.Contains(sql, ";") {
		return answer
	}
	binary := &pgproto3.Bind{PreparedStatement: "s", ResultFormatCodes: []int16{1}}
	if strings.Contains(sql, "typinput,") { // the OID of an extension's function is the shard's own
		binary.ResultFormatCodes = nil
	}
	return answer + "\n" + w.ask(append(msgsOnce(sql), msgSync)...) +
		"\n" + w.ask(msgParse("s", sql), &pgproto3.Describe{ObjectType: 'S', Name: "s"}, msgSync) +
		"\n" + w.ask(binary, msgExecute("", 0), msgSync)
}

// check uses a sidecar during the outage.
func (o *partialOutage) check(s *rig.Sidecar, lost int) {
	o.Helper()
	endpoint := dsn(s.Postgres, "app", "app")
	for _, sql := range o.statements(lost) {
		w := dial(o, endpoint)
		if err := differ(sql, o.answer(w, sql), o.answers[sql]); err != nil {
			o.Errorf("%s: %.1500s\n%s", s.Name, err, w.lastError.Message)
		}
	}
	connect(o, endpoint+"&search_path=public,"+s.Name+"&statement_timeout=77s").want("77s", "show statement_timeout")
	connect(o, dsn(s.Postgres, "batch", "app")).want("batch", "select current_user")
	read := o.onOthers(lost, "select name from users where id = $a")
	rig.Must(o, differ("psql", o.psql(endpoint, "\\set QUIET\n\\t\n\\a\nselect 1;"+read), "1\nAnn\n"))

	app := connect(o, endpoint)
	for _, name := range []string{"tone", "_tone"} {
		loaded, err := app.LoadType(o.Context(), name)
		rig.Must(o, err)
		app.TypeMap().RegisterType(loaded)
	}
	app.want("{high}", "select tones from pets where id = $1 and tones = $2", o.ids[2], []string{"high"})
	_, err := app.Prepare(o.Context(), "scattered", "select count(*) from users")
	rig.Must(o, err)

	if lost != theCatalog { // until the sidecar knows that a silent shard is down, it looks busy
		rig.Eventually(o, func() error {
			_, err := app.try("/* ringside: shard=" + o.shards[lost].Name + " */ select")
			return differ("the lost shard", sqlState(err), "08006")
		})
	}
	switch lost {
	case 0:
		for _, sql := range needHome {
			refusal := app.wantError("08006", o.onOthers(lost, sql))
			if app.exec("rollback"); !strings.Contains(refusal.Message, "s1") {
				o.Errorf("%s: the error does not name the shard: %s", sql, refusal.Message)
			}
		}
		app.wantError("08006", "select from notes where id = $1", 1)
	case 1:
		app.wantError("08006", "select name from users where id = $1 for update", o.ids[1])
		fallthrough
	default:
		app.exec("select nextval('tickets'), (select count(*) from notes), pg_try_advisory_xact_lock(1)")
	}
}
