package origin

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/schema"
)

// gatedSchema has objects of many kinds, and then so many tables that those lie below the inventory's watermark.
const gatedSchema = `set search_path = public; create role reader; create schema side; create table t (id int primary key, a int default 1, b text);
create table u (id int constraint to_t references t); create index by_a on t (a); create view v as select id from t;
create materialized view m as select id from t; create sequence s; create type pair as (a int);
create type hue as enum ('red'); create domain positive as int constraint above check (value > 0);
create table parted (id int) partition by list (id); create table part (id int); create table heir (id int);
create function f() returns int language sql as 'select 1';
create function noop() returns trigger language plpgsql as 'begin return null; end';
create trigger fires after insert on t execute function noop(); create policy own on u using (true);
create table bare (); create table barer () inherits (bare);
do $$ begin for i in 1..40 loop execute format('create table filler%s ()', i); end loop; end $$`

// gatedChanges are run in this order, and each of them changes a stamp.
var gatedChanges = []string{
	"grant select on t to reader", "revoke select on t from reader", "grant select (b) on t to reader",
	"alter table t enable row level security", "create policy p on t using (a = 1)", "alter policy p on t using (a = 2)",
	"alter policy p on t rename to q", "alter policy q on t to reader", "drop policy q on t",
	"alter table t disable trigger all", "alter table t enable trigger all", "alter trigger fires on t rename to runs",
	"create trigger more after delete on t execute function noop()", "drop trigger more on t",
	"alter table t add c int", "alter table t rename c to d", "alter table t alter d type bigint",
	"alter table t alter d set statistics 5", "alter table t drop d", "alter table t alter a set default 2",
	"alter table t alter a drop default", "alter table t alter b set not null", "alter table t owner to reader",
	"alter table u alter constraint to_t deferrable", "alter table u rename constraint to_t to of_t",
	"alter table u drop constraint of_t", "alter table u add constraint late foreign key (id) references t not valid",
	"alter table u validate constraint late", "truncate u", "alter table u set unlogged", "alter table u set schema side",
	"create unique index on t (b)", "alter index by_a rename to of_a", "drop index concurrently of_a",
	"create or replace view v as select id from t where a = 1", "alter view v set (security_barrier)",
	"create rule r as on delete to t do instead nothing", "alter table t disable rule r", "drop rule r on t",
	"refresh materialized view m", "grant usage on sequence s to reader", "drop view v",
	"alter table parted attach partition part default", "alter table parted detach partition part",
	"create table part1 partition of parted for values in (1)", "drop table part1",
	"alter table heir inherit part", "alter table heir no inherit part",
	"create table side.t ()", "alter table side.t add a int", "create view side.v as select 1", "create sequence side.s",
	"drop table filler1", "alter table filler2 rename to filler1",
	"create schema more", "grant usage on schema side to reader", "alter schema more rename to other", "drop schema other",
	"create function g() returns int language sql as 'select 1'", "alter function g() set work_mem = '5MB'",
	"create or replace function f() returns int language sql as 'select 2'", "revoke all on function f() from public",
	"drop function g()", "create aggregate total(int) (sfunc = int4pl, stype = int)",
	"alter type pair add attribute b int", "alter type hue add value 'blue'", "alter type hue rename to colour",
	"revoke usage on type colour from public", "alter domain positive drop constraint above",
	"alter domain positive add check (value > 1)", "alter domain positive set default 2", "drop domain positive",
	"create domain word as text", "create type span as range (subtype = float8)", "create type triple as (a int)",
	"create operator !== (leftarg = int, rightarg = int, function = int4ne)", "alter operator !== (int, int) owner to reader",
	"drop operator !== (int, int)", "create extension citext", "drop extension citext",
	"revoke select on pg_auth_members from public", "revoke select on pg_proc from public",
	"create role writer", "grant reader to writer", "revoke reader from writer", "alter role writer superuser",
	"alter role writer rename to author", "alter role author set search_path = side", "drop role author",
	"do $$ begin execute format('alter database %I set timezone = ''Asia/Tokyo''', current_database()); end $$",
	"update ringside.view set epoch = epoch + 1; " +
		"create trigger ringside_report_any_change after insert on t execute function noop()",
	"update ringside.view set epoch = epoch + 1", "insert into ringside.owner_changed default values",
}

// censusChanges are those that only the census has to notice.
var censusChanges = []string{
	"revoke execute on function lower(text) from public", "comment on function f() is 'ringside: local'",
	"comment on policy own on side.u is 'ringside: local'", "alter table barer no inherit bare",
	"update ringside.result_secret set secret = default",
}

// censusCatalogs are the catalogs of catalogChanges whose changes only the census has to notice.
var censusCatalogs = []string{
	"pg_inherits", "pg_collation", "pg_conversion", "pg_opclass", "pg_amproc", "pg_extension", "pg_ts_config",
	"pg_ts_config_map", "pg_ts_dict", "pg_replication_origin",
}

// gateFixture runs the gate and the readings of the stamps step by step.
type gateFixture struct {
	*fixture
	gate    *catalogGate
	session *pgx.Conn
	last    *stampReading
}

func newGateFixture(t *testing.T) *gateFixture {
	f := fixtureAt(t, rig.OwnPostgres(t, map[string]string{"autovacuum": "off"}).DSN(), Config{}, gatedSchema)
	g := &gateFixture{fixture: f, gate: newCatalogGate(f.pools["s1"]), session: rig.Connect(t, f.dsn), last: &stampReading{}}
	g.settle()
	return g
}

// holds reports whether the gate confirms the last reading.
func (g *gateFixture) holds() bool {
	g.t.Helper()
	quietSince, err := askGate(g.t.Context(), g.session, g.last.inventory, plenty)
	rig.Must(g.t, err)
	return !quietSince.After(g.last.began)
}

// settle makes readings until the gate confirms one. A new inventory takes two.
func (g *gateFixture) settle() {
	g.t.Helper()
	for range 2 {
		var err error
		g.last, err = g.gate.read(g.t.Context(), g.last, true)
		rig.Must(g.t, err)
		if g.holds() {
			return
		}
	}
	g.t.Fatal("the gate confirms no reading, though nothing changes")
}

// notices checks that a change shows in the gate and in the stamps, with or without the census.
func (g *gateFixture) notices(change string, do func(), withCensus bool) {
	g.t.Helper()
	before := g.last.stamps
	do()
	s := g.session.PgConn().CustomData()[gateKey].(*sessionGate)
	s.censusAt = time.Now().Add(plenty)
	if withCensus {
		s.censusAt = time.Time{}
	}
	if g.holds() {
		g.t.Errorf("the gate has missed: %s", change)
	}
	s.censusAt = time.Time{} // so that the next change is not noticed for this one's sake
	g.holds()
	g.settle()
	if g.last.stamps == before {
		g.t.Errorf("the stamps have missed: %s", change)
	}
}

// Promise P3: the gate misses nothing that the stamps notice.
func TestTheGateNoticesEachKindOfDDL(t *testing.T) {
	t.Parallel()
	g := newGateFixture(t)
	for _, sql := range slices.Concat(gatedChanges, censusChanges) {
		g.notices(sql, func() { g.exec(sql) }, slices.Contains(censusChanges, sql))
	}
	for _, c := range catalogChanges {
		if c.setUp != "" {
			g.exec(c.setUp)
			g.holds()
			g.settle()
		}
		g.notices(c.change, func() { g.exec(c.change) }, slices.Contains(censusCatalogs, c.catalog))
	}

	// A transaction commits a table after others have committed some with higher OIDs.
	slow := rig.Connect(t, g.dsn)
	for _, others := range []int{1, 40} {
		_, err := slow.Exec(t.Context(), fmt.Sprintf("begin; create table slow%d ()", others))
		rig.Must(t, err)
		for i := range others {
			g.exec(fmt.Sprintf("create table fast%d_%d ()", others, i))
		}
		g.settle()
		g.notices(fmt.Sprint("a table that commits after ", others), func() {
			_, err := slow.Exec(t.Context(), "commit")
			rig.Must(t, err)
		}, others > 1)
	}

	g.notices("a reload of the configuration", func() {
		before := g.text("select pg_conf_load_time()::text")
		g.exec("select pg_reload_conf()")
		rig.Await(t, "both sessions' reload", func() bool {
			var reloaded bool
			rig.Must(t, g.session.QueryRow(t.Context(), "select pg_conf_load_time() > $1::text::timestamptz + '1 ms'", before).
				Scan(&reloaded))
			return reloaded && g.text("select pg_conf_load_time()::text") != before
		})
	}, false)
}

func TestTheGateIgnoresRowsAndWaitsForNoMigration(t *testing.T) {
	t.Parallel()
	g := newGateFixture(t)
	g.exec("create temporary table first ()") // this makes a schema
	g.holds()
	g.settle()
	for _, sql := range []string{
		"insert into t values (1)", "update t set a = 2", "delete from t", "select nextval('s')",
		"create temporary table work (id serial primary key, note text)", "drop table work",
		"begin", "alter table t add c int", "drop table u", "lock filler1",
	} {
		g.exec(sql)
		if !g.holds() {
			t.Errorf("the gate has changed with: %s", sql)
		}
	}
	// The migration still has its locks. A new session prepares the gate, and the stamps are read.
	migration := g.sql
	g.sql, g.session = rig.Connect(t, g.dsn), rig.Connect(t, g.dsn)
	g.settle()
	_, err := g.session.Exec(t.Context(), "begin; execute "+gateName)
	rig.Must(t, err)
	const locks = `select count(*)::text from pg_locks l join pg_class c on c.oid = l.relation
		where l.pid = $1 and c.relnamespace = 'public'::regnamespace`
	if n := g.text(locks, g.session.PgConn().PID()); n != "0" {
		t.Errorf("the gate locks %s of the application's relations", n)
	}
	_, err = migration.Exec(t.Context(), "rollback")
	rig.Must(t, err)
}

// followPolls runs a fleet whose polls look for changes of the catalogs, and returns a wait for their present stamps.
func followPolls(f *fixture) (awaitStamps func() schema.Polled) {
	watcher := f.pools["s1"].watcher
	watcher.FollowsPolls = true
	f.run()
	return func() (polled schema.Polled) {
		f.t.Helper()
		rig.Await(f.t, "a poll with the present stamps", func() bool {
			polled = watcher.Polled("s1")
			return !polled.Due(time.Now()) && polled.Whole == f.text(pgcatalog.WholeStampSQL)
		})
		return polled
	}
}

func TestPollsGoOnWhileTheGateIsLockedOut(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, "create table t ()")
	awaitStamps := followPolls(f)
	awaitStamps()
	locker := rig.Connect(t, f.dsn)
	_, err := locker.Exec(t.Context(), "begin; lock pg_catalog.pg_subscription_rel")
	rig.Must(t, err)
	const waiting = `select count(*)::text from pg_stat_activity
		where datname = current_database() and wait_event_type = 'Lock' and query not like '%''now''%'`
	rig.Await(t, "a reading that stands in for the gate", func() bool { return f.text(waiting) != "0" })
	f.exec("update ringside.view set epoch = epoch + 1")
	word := f.pools["s1"].word
	rig.Await(t, "a poll of the new epoch", func() bool {
		word.mu.Lock()
		defer word.mu.Unlock()
		return word.last.Epoch == at.Epoch+1
	})
	if stats := f.pools["s1"].stats(time.Now()); stats.LastError != "" {
		t.Errorf("a poll has failed: %s", stats.LastError)
	}
	_, err = locker.Exec(t.Context(), "alter table t add a int; commit")
	rig.Must(t, err)
	awaitStamps()
}

func TestPollsBehindAPoolerBringTheStamps(t *testing.T) {
	t.Parallel()
	f := pooledFixture(t, realpgbouncer.Options{Mode: realpgbouncer.Transaction}, Config{}, "create table t ()")
	awaitStamps := followPolls(f)
	before := awaitStamps()
	f.exec("grant select on t to public")
	if after := awaitStamps(); after.Whole == before.Whole {
		t.Errorf("the stamp is still %s", after.Whole)
	}
}
