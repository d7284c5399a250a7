package sql

import (
	"fmt"
	"strconv"
	"testing"

	"ringside/internal/rig"
)

const choresSchema = `;
create materialized view totals as select 1 as id, count(*) from labels;
create unique index on totals (id);
create table elsewhere.audit (id serial primary key);
create function tidy() returns void language plpgsql as $$ begin
	create temporary table work (i int primary key) on commit drop; truncate unlisted; refresh materialized view totals;
end $$;
create table pair (a int);
alter table spare add p pair;
insert into labels values (null, 'red')`

// Only a changed definition or right invalidates results.
func TestChoresKeepCachedResults(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 2} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			t.Parallel()
			p := resultsPlan(1, shards).withSettingsOfInit()
			p.schema += choresSchema
			c := startServers(t, p, 2)
			c.Add().MustStart()
			choresLoseNothing(t, c)
			changesShowAtOnce(t, c)
			anOldSnapshotHidesNoChange(t, c)
		})
	}
}

func choresLoseNothing(t *testing.T, c *cluster) {
	owner, r := connect(t, c.endpoint()), newResultReader(t, c.First(), "app")
	queries := map[string]string{"select count(*) from labels": "1", "select count(*) from labelled": "0"}
	keeps := func(what string, chore func()) {
		t.Helper()
		for sql, rows := range queries {
			r.hit(rows, sql)
		}
		chore()
		const misses = "ringside_sql_result_misses_total"
		before := c.First().Metric(misses)
		for sql, rows := range queries {
			r.hit(rows, sql)
		}
		if lost := c.First().Metric(misses) - before; lost > 0 {
			t.Errorf("%s has lost %v results", what, lost)
		}
	}
	chores := []string{
		"analyze labels", "vacuum labels", "vacuum full unlisted", "reindex table labels", "reindex table concurrently assorted",
		"create temp table t (i serial primary key, a text)", "alter table t add b int", "drop table t",
		"create table if not exists labels (n int)", "alter table labels add if not exists label text",
		"drop table if exists absent", "do $$ begin end $$", "begin; alter table labels add n int; rollback",
		"comment on table labels is 'x'", "create index by_note on labels (note)", "drop index concurrently by_note",
		"begin isolation level repeatable read; create temp table t (i serial primary key, a text); commit",
		"begin isolation level repeatable read; drop table t; analyze labels; commit",
		"truncate unlisted", "truncate elsewhere.audit restart identity", "truncate audit",
		"refresh materialized view totals", "refresh materialized view concurrently totals",
		"create table scratch (id serial primary key)", "alter table scratch add a text default 'x'", "drop table scratch",
	}
	if len(c.shards) == 1 {
		chores = append(chores, "select tidy()")
	}
	for _, sql := range chores {
		keeps(sql, func() { owner.exec(sql) })
	}
	keeps("direct work, or the next reading of the catalogs", func() {
		direct := connect(t, c.direct(0, "app"))
		for _, sql := range chores {
			direct.exec(sql)
		}
		c.First().MustRun("table", "uncache", "parted", "--wait") // drops its trigger, as a pause does
		direct.exec("create table sentinel ()")
		rig.Eventually(t, func() error {
			return containsAll("the route", r.exec("explain (route) select from sentinel"), "is not a cached table")
		})
	})
}

// Each of these looks like a chore in some respect.
func changesShowAtOnce(t *testing.T, c *cluster) {
	owner, r := connect(t, c.endpoint()), newResultReader(t, c.First(), "app")
	owner.exec("create schema app; insert into spare values (1, row(2)); insert into audit values ('x')")
	owner.exec("revoke select on elsewhere.labels from app; grant select (label) on elsewhere.labels to app")
	for _, step := range []struct{ read, before, change, after string }{
		{"select p::text from spare", "(2)", "alter table pair add b int", "(2,)"},
		{"select count(*) from audit", "1", "create table app.audit ()", "0"},
		{"select count(*) from labels", "1", "create table app.l (); alter table app.l rename to labels", "0"},
		{"select m::text from assorted", "fine", "alter type mood rename value 'fine' to 'well'", "well"},
		{"select length(said::varchar) from assorted", "3", "create function length(varchar) returns int return 7", "7"},
		{"select said from assorted group by id", "now", "alter table assorted drop constraint assorted_pkey", "42803"},
		{"select f from assorted", "0.1", "create temp table t (); alter table assorted rename f to g; drop table t", "42703"},
		{"select count(*) from labelled", "0", "do $$ begin drop view labelled; end $$", "42P01"},
		{"select n from spare", "1", "truncate spare; revoke select on spare from app", "42501"},
		{"select label from elsewhere.labels", "",
			"alter table unlisted add m int; revoke select (label) on elsewhere.labels from app", "42501"},
		{"select count(*) from notes", "0", "alter table unlisted drop m; revoke select on notes from app", "42501"},
		{"select what from public.audit", "x", "drop table public.audit", "42P01"},
	} {
		r.hit(step.before, step.read)
		owner.exec(step.change)
		got, err := r.try(step.read)
		if err != nil {
			got = sqlState(err)
		}
		rig.Must(t, differ("after "+step.change, got, step.after))
	}

	owner.exec("alter table assorted add named regclass[] default '{unlisted}'")
	rig.Eventually(t, func() error {
		return containsAll("the route", r.exec("explain (route) select named from assorted"), "regclass")
	})
	owner.exec("alter table assorted drop named")
	r.hit("1", "select id from assorted")
	owner.exec("alter table assorted add holder regrole")
	rig.Eventually(t, func() error {
		return containsAll("the route", r.exec("explain (route) select holder from assorted"), "regrole")
	})
}

// In each step a result comes to depend on a table after the migration has taken its snapshot.
func anOldSnapshotHidesNoChange(t *testing.T, c *cluster) {
	owner, migrator, r := connect(t, c.endpoint()), connect(t, c.endpoint()), newResultReader(t, c.First(), "app")
	owner.exec("create table public.late (a int); create table public.part (a int)")
	for _, step := range []struct{ meanwhile, table, before, change, after string }{
		{"insert into late values (1)", "late", "1", "alter table late add b int default 2", "1|2"},
		{"alter table late add p public.part default row(3)", "late", "1|2|(3)", "alter table public.part add b int", "1|2|(3,)"},
		{"create table public.hidden (a int); insert into hidden values (1)", "hidden", "1", "create table app.hidden (a int)", ""},
	} {
		migrator.exec("begin isolation level repeatable read; select count(*) from unlisted")
		owner.exec(step.meanwhile)
		c.First().MustRun("table", "cache", "public."+step.table, "--wait")
		r.hit(step.before, "table "+step.table)
		migrator.exec(step.change + "; commit")
		r.want(step.after, "table "+step.table)
	}
}

// The readings of the catalogs, by a part of their text.
const (
	gateReading        = "%::regclass[] is null%"
	stampReading       = "%(with relation as%"
	descriptionReading = "%with recursive guarded as%"
	profileReading     = "%with recursive used%"
)

// startCountingReadings returns a cluster of one shard with 200 more tables, and a function that counts its queries.
func startCountingReadings(t *testing.T, loops int) (*cluster, func(like string) int) {
	p := resultsPlan(1, 1).withSettingsOfInit()
	p.config = fmt.Sprint("loops: ", loops)
	p.settings = map[string]string{"shared_preload_libraries": "pg_stat_statements", "autovacuum": "off"}
	for i := range 200 {
		p.schema += fmt.Sprintf("; create table t%d (id int, a int)", i)
	}
	c := startServers(t, p, 2)
	admin := connect(t, c.direct(0, "postgres"))
	admin.exec("create extension pg_stat_statements")
	c.Add().MustStart()
	return c, func(like string) int {
		n, err := strconv.Atoi(admin.exec("select coalesce(sum(calls), 0)::int8 from pg_stat_statements where query like $1", like))
		rig.Must(t, err)
		return n
	}
}

func TestAllEventLoopsShareOneReadingOfTheCatalogs(t *testing.T) {
	t.Parallel()
	const loops, clients = 4, 64
	c, readings := startCountingReadings(t, loops)
	onLoop := map[uint32]resultReader{}
	for range clients {
		r := newResultReader(t, c.First(), "app")
		r.exec(labelCount)
		onLoop[r.PgConn().PID()%loops] = r
	}
	if len(onLoop) != loops {
		t.Fatalf("%d of %d loops have clients", len(onLoop), loops)
	}
	hitOnEach := func() {
		for _, r := range onLoop {
			r.hit("0", labelCount)
		}
	}
	// An idle shard is polled, and its catalogs are left alone.
	stamps, polls := -1, 0
	rig.Await(t, "ten polls without a stamp", func() bool {
		hitOnEach()
		if now := readings(stampReading); now != stamps {
			stamps, polls = now, readings(gateReading)
		}
		return readings(gateReading) >= polls+10
	})

	descriptions, profiles := readings(descriptionReading), readings(profileReading)
	onLoop[0].exec("alter table labels add n int")
	hitOnEach()
	if n := readings(descriptionReading) - descriptions; n != 1 {
		t.Errorf("one migration has had the catalogs described %d times", n)
	}
	if n := readings(profileReading) - profiles; n == 0 || n >= loops {
		t.Errorf("%d loops have read the role's profile %d times", loops, n)
	}
}
