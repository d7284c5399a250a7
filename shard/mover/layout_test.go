package mover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// plainFixture is a rig whose shards belong to roles that are no superusers.
type plainFixture struct {
	*fixture
	db map[string]realpg.Owned
}

func newPlainFixture(t testing.TB, rows int, more ...string) plainFixture {
	return plainFixtureOn(t, rig.Postgres(t), rows, more...)
}

// plainFixtureOn has s1 on a server of the caller's choice.
func plainFixtureOn(t testing.TB, first *realpg.Server, rows int, more ...string) plainFixture {
	t.Helper()
	shared := rig.Postgres(t)
	db := map[string]realpg.Owned{"s1": first.OwnedDatabase(t, realpg.OwnedOptions{}), "s2": shared.OwnedDatabase(t, realpg.OwnedOptions{})}
	return plainFixture{fixtureAt(t, rows, db["s1"].DSN, db["s2"].DSN, shared.OwnedDatabase(t, realpg.OwnedOptions{}).DSN, more...), db}
}

func (r plainFixture) asSuperuser(name, sql string) {
	r.t.Helper()
	if _, err := rig.Connect(r.t, r.db[name].SuperuserDSN).Exec(context.Background(), sql); err != nil {
		r.t.Fatalf("%s: %s: %v", name, sql, err)
	}
}

func (r *fixture) both(sql string) {
	r.t.Helper()
	r.script(map[string]string{"s1": sql, "s2": sql})
}

// shardTable shards a table on both shards without the column ringside_vnode.
func (r *fixture) shardTable(table, column string) {
	r.t.Helper()
	for name := range r.dsn {
		if err := r.mover("sharder", nil).ShardTable(context.Background(), name, table, column); err != nil {
			r.t.Fatal(err)
		}
	}
}

// digest sums up the rows that both shards have of a table, whichever has which.
func (r *fixture) digest(table string) string {
	r.t.Helper()
	var all []string
	for name := range r.dsn {
		all = append(all, strings.Split(r.text(name, `select coalesce(string_agg(x::text, '|'), '') from `+table+` x`), "|")...)
	}
	slices.Sort(all)
	return strings.Trim(strings.Join(all, "|"), "|")
}

// wantPlan checks that a plan is refused for exactly one reason, or for none if that is empty, and has the notes.
func (r *fixture) wantPlan(m *Mover, want Request, refused string, notes ...string) Plan {
	r.t.Helper()
	p, err := m.Plan(context.Background(), want)
	if err != nil {
		r.t.Fatal(err)
	}
	if refused == "" && len(p.Refused) > 0 || refused != "" && (len(p.Refused) != 1 || !strings.Contains(p.Refused[0], refused)) {
		r.t.Errorf("refused: %q, want %q", p.Refused, refused)
	}
	for _, note := range notes {
		if !strings.Contains(strings.Join(p.Notes, "\n"), note) {
			r.t.Errorf("notes: %q, want %q", p.Notes, note)
		}
	}
	return p
}

// The shard key of events has the name of a column of ringside.owner.
const (
	partitionedEvents = `create table events (token text, day int, n int, v int, primary key (token, day, n)) partition by range (day)`
	eventsRows        = `insert into events select case when n % 4 = 0 then 'big' else 't' || n % 300 end, n % 20, n, 0 from generate_series(1, 3000) n`
	// The primary key of notes lacks its shard key.
	notesTable = `create table notes (id bigint primary key, author int not null, v int)`
)

// Tables without the column ringside_vnode move with their vnodes and by overrides, also between different partitions,
// and while rows change their partition.
func TestTablesWithoutTheColumnMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 0, partitionedEvents, notesTable)
	r.script(map[string]string{
		"s1": `create table early partition of events for values from (0) to (10);
			create table late partition of events for values from (10) to (20)`,
		"s2": `create table early partition of events for values from (0) to (5)`,
	})
	r.shardTable("events", "token")
	r.shardTable("notes", "author")
	r.exec("s1", eventsRows+`; insert into notes select n, n % 500, 0 from generate_series(1, 1500) n; analyze`)
	m, ask := r.mover("a", nil), Request{To: "s2", Vnodes: every(4)}
	r.wantPlan(m, ask, "table public.events has no partition on shard s2 for rows that")
	r.exec("s2", `create table rest partition of events default`)
	if p := r.wantPlan(m, ask, "", "no partition with the bounds of early, late"); p.Parts[0].Rows != 4500/4 {
		t.Errorf("%d rows are expected", p.Parts[0].Rows)
	}

	var want [2]string
	m.after, _ = once(func(step shard.MoveStep) error {
		switch step {
		case shard.MoveCopy, shard.MoveCompare, shard.MoveHold:
			r.exec("s1", `update events set day = (day + 7) % 20, v = v + 1 where n % 11 = 0; delete from events where n % 97 = v;
				update notes set author = author + 1, v = v + 1 where id % 7 = 0`)
		case shard.MoveFreeze:
			for i, table := range []string{"events", "notes"} {
				want[i] = r.text("s1", `select string_agg(x::text, '|' order by x::text collate "C") from `+table+` x`)
			}
		}
		return nil
	})
	r.start(m)
	holds := func(when string) {
		t.Helper()
		if got := [2]string{r.digest("events"), r.digest("notes")}; got != want {
			t.Errorf("%s the shards have other rows", when)
		}
	}
	r.moveVnodes(m, "s1", "s2", ask.Vnodes...)
	holds("after the move")
	to := r.now().Shards[1-r.now().Owners[vnodeOf("big")]]
	r.moveKey(m, "big", to)
	holds("after the override")
	if got := r.text(to, `select (count(*) > 700)::text from events where token = 'big'`); got != "true" {
		t.Errorf("the key's rows are not on %s", to)
	}
	r.check()
}

// A page is found and read by the index, with or without statistics, and no vnode is computed to read it.
func TestPagesOfComputedVnodesUseTheIndex(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 0, partitionedEvents, `create table early partition of events for values from (0) to (10);
		create table late partition of events for values from (10) to (20)`)
	r.exec("s1", eventsRows)
	r.shardTable("events", "token")
	tables, err := describe(t.Context(), r.sql["s1"])
	if err != nil {
		t.Fatal(err)
	}
	events := tableNamed(tables, "public.events")
	explain := func(sql string) string {
		rows, err := r.sql["s1"].Query(t.Context(), `explain `+sql)
		if err != nil {
			t.Fatal(err)
		}
		lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(lines, "\n")
	}
	for _, prepare := range []string{`select`, `analyze events`} {
		r.exec("s1", prepare)
		pages := newPager(cursor{}, []table{*events}, &scope{vnodes: some()})
		pages.size = 20
		for range 3 {
			next, _, err := pages.plan(t.Context(), &side{conn: r.sql["s1"]})
			if err != nil {
				t.Fatal(err)
			}
			pages.cursor = next.next
			if plan := explain(`select * from events where ` + next.where); strings.Contains(plan, "Seq Scan") || strings.Contains(plan, "Filter") {
				t.Errorf("after %s:\n%.1500s", prepare, plan)
			}
		}
		r.exec("s1", `set enable_sort = off`)
		if plan := explain(events.lastOf(events.inOrder(every(1)), 100)); strings.Contains(plan, "Sort  (") {
			t.Errorf("after %s:\n%.1500s", prepare, plan)
		}
		r.exec("s1", `reset enable_sort`)
	}
}

// Each thing that would put rows out of reach is refused, once, with its cure.
func TestPlanRefusesWhatWouldBeOutOfReach(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 10, notesTable, `create table part (id bigint primary key)`, `create schema app; create table app.counters (id bigint primary key)`)
	r.shardTable("notes", "author")
	m, ask := r.mover("a", nil), Request{To: "s2", Vnodes: every(1024)}
	var placed []Placement
	m.deps.Sharded = func(context.Context) ([]Placement, error) { return placed, nil }
	for placement, want := range map[Placement]string{
		{Table: "notes", Column: "author"}:    "",
		{Table: "notes", Column: "id"}:        "shard s1, shard s2: table notes is attached by column author, but its rows are looked up by id",
		{Table: "part", Column: "id"}:         "ringside table shard part --by id",
		{Table: "app.counters", Column: "id"}: "table app.counters is not attached",
		{Table: "gone", Column: "id"}:         "ringside table detach gone",
	} {
		placed = []Placement{placement, placement}
		r.wantPlan(m, ask, want)
	}
	placed = nil

	r.both(`alter table notes add column file oid`)
	r.wantPlan(m, ask, "", "large objects that column file refers to do not move")
	r.exec("s1", `insert into notes values (1, 1, 1, lo_from_bytea(0, 'text'))`)
	r.wantPlan(m, ask, "shard s1: column file of table public.notes can refer to large objects")
	r.both(`alter table notes drop column file`)

	r.both(`alter table notes add constraint counted foreign key (v) references counters`)
	p, err := m.Plan(t.Context(), ask)
	if said := strings.Join(p.Refused, "\n"); err != nil || strings.Count(said, "session_replication_role") != 2 {
		t.Errorf("%v, refused: %s", err, said)
	}
	for name, db := range r.db {
		r.asSuperuser(name, `grant set on parameter session_replication_role to `+db.Owner)
		t.Cleanup(func() { r.asSuperuser(name, `revoke set on parameter session_replication_role from `+db.Owner) })
	}
	r.wantPlan(m, ask, "", "foreign key counted does not include the shard key")
	r.both(`alter table notes drop constraint counted`)

	r.exec("s1", `select ringside.attach('part', 'id')`)
	if err := m.ShardTable(t.Context(), "s2", "public.part", "id"); err != nil {
		t.Fatal(err)
	}
	r.wantPlan(m, ask, "on shard s2 run select ringside.attach('public.part', 'id')")
}

func TestPlanRefusesAnotherEncoding(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.Postgres(t)
	latin := server.OwnedDatabase(t, realpg.OwnedOptions{With: "ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0"})
	r := fixtureAt(t, 10, latin.DSN, server.OwnedDatabase(t, realpg.OwnedOptions{}).DSN, server.Database(t))
	r.wantPlan(r.mover("a", nil), Request{To: "s2", Vnodes: some()}, "shard s1 has the encoding LATIN1, shard s2 has UTF8")
}

func TestPlanRefusesATransactionPooler(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 10)
	pooled := realpgbouncer.Start(t, r.dsn["s2"], realpgbouncer.Options{Mode: realpgbouncer.Transaction}).DSN()
	m := r.mover("a", nil)
	m.deps.DSN = func(name string) (string, bool) {
		return map[string]string{"s1": r.dsn["s1"], "s2": pooled}[name], true
	}
	r.wantPlan(m, Request{To: "s2", Vnodes: some()}, "direct_dsn")
}

// Verify counts rows by the column that they are looked up by, whether the table is attached by it, by another, or not
// at all.
func TestVerifyFindsRowsOutOfReach(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 0, notesTable, `create table late (id bigint primary key)`)
	r.shardTable("notes", "author")
	r.exec("s1", `insert into notes select n, n + 1000 from generate_series(1, 200) n; insert into late select generate_series(1, 200)`)
	m := r.mover("a", nil)
	placed := []Placement{{Table: "late", Column: "id"}}
	m.deps.Sharded = func(context.Context) ([]Placement, error) { return placed, nil }
	if v := m.Verify(t.Context()); len(v.Faults) > 0 || v.Shards[0].Rows != 400 {
		t.Errorf("while one shard owns all: %+v", v)
	}
	driver := r.mover("b", nil)
	r.start(driver)
	if p := r.await(r.request("s1", "s2", every(8), 1))[0]; p.State != catalog.PartDone {
		t.Fatalf("%s: %+v", p.State, p.Progress)
	}
	const astray = "shard %s holds %s rows of table public.%s that are out of reach"
	count := func(name, table, test string) string {
		return fmt.Sprintf(astray, name, r.text(name, `select count(*)::text from `+table+` where ringside.vnode(id::text) % 8 `+test), table)
	}
	wantFaults := func(want ...string) {
		t.Helper()
		got := m.Verify(t.Context()).Faults
		if !slices.EqualFunc(got, want, strings.Contains) {
			t.Errorf("%q, want %q", got, want)
		}
	}
	wantFaults(count("s1", "late", "= 0"))
	placed = []Placement{{Table: "notes", Column: "id"}}
	wantFaults("attached by column author", count("s1", "notes", "= 0"), "attached by column author", count("s2", "notes", "<> 0"))
	placed, m.deps.Tables = nil, func() []string { return []string{"late"} }
	wantFaults("shard s1 holds 200 rows of table public.late, which is not attached")
}

func TestCompareLayouts(t *testing.T) {
	low, high := partition{"low", "d < 5", "d < 5"}, partition{"high", "d >= 5", "d >= 5"}
	for _, c := range []struct {
		source, destination []partition
		unmatched, taken    string
	}{
		{[]partition{low, high}, []partition{low}, "high", "false or (d < 5)"},
		{[]partition{low}, nil, "low", "false"},
		{[]partition{{"h", "hash(1, 0)", "hash(0)"}, low}, []partition{{"other", "hash(2, 0)", "hash(0)"}}, "low", ""},
	} {
		if unmatched, taken := compareLayouts(c.source, c.destination); strings.Join(unmatched, " ") != c.unmatched || taken != c.taken {
			t.Errorf("%v to %v: %q, %q", c.source, c.destination, unmatched, taken)
		}
	}
}
