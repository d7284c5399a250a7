package origin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

// calls runs statements in a transaction that stays open, and lists how often they have called each of the functions.
// The session is a superuser's.
func (s *reportingSession) calls(sql string, functions ...string) string {
	s.f.t.Helper()
	count := fmt.Sprintf(`select array(select coalesce(pg_stat_get_xact_function_calls(('ringside.' || f)::regproc), 0)
from unnest('{%s}'::text[]) f)`, strings.Join(functions, ","))
	before := s.run("begin; set local track_functions = 'all';" + count)[0]
	s.run(sql)
	return string(s.run(fmt.Sprintf(`select string_agg((a - b)::text, ' ') from unnest((%s), '%s'::bigint[]) u(a, b)`,
		count, before))[0])
}

// Guards P3: keys that wait for the end of their statement are reported by then, whichever table it has named.
func TestEveryKeyIsReportedWhenItsStatementEnds(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	f.exec(`set role ` + f.Other + `;
create table events_2 partition of events for values from (10) to (1000);
insert into events select generate_series(10, 309); insert into users select generate_series(10, 309);
insert into "Orders" select 't', n, n from generate_series(10, 309) n;
create function nest() returns trigger language plpgsql as $$ begin
	begin update users set name = 'undone' where id = 2; raise 'undo'; exception when raise_exception then end;
	update users set name = 'nested' where id = 1; return null; end $$;
create trigger zz after update on users for each row when (new.id = 100 and new.name = 'nest') execute function nest();
reset role`)
	late := compile(t, keyspace.Spec{Name: "late", Pattern: "late:{id:int}", Table: "events_2"})
	f.keyspaces = append(f.keyspaces, late)
	f.install()
	user, order, event := f.keyspaces[0], f.keyspaces[2], f.keyspaces[3]
	s := f.session(f.OtherDSN)
	for _, c := range []struct {
		sql    string
		of     *keyspace.Keyspace
		keys   int
		shared bool // the rows share notices
	}{
		{"update users set id = id + 1000 where id < 0", user, 0, true},
		{"update users set name = 'nest' where id >= 10", user, 302, false},
		{"delete from users where id >= 10", order, 300, true},
		{`update "Orders" set id = -id where tenant = 't'`, order, 600, true},
		{"with a as (delete from users where id between 10 and 99) update users set name = '' where id > 99",
			user, 300, false},
		{"insert into users select generate_series(210, 409) on conflict (id) do update set name = ''", user, 200, true},
		{"delete from events_2", event, 300, true},
		{"delete from events where id >= 10", late, 300, false},
		{"alter table users disable trigger ringside_report_" + ReporterOf(user).ID + "_end; update users set name = ''",
			user, 302, false},
	} {
		s.run("begin;" + c.sql)
		keys, many := s.report.Keys(c.of, ReporterOf(c.of))
		if n := s.report.Notices(); len(keys) != c.keys || many || c.shared && n > c.keys/10 {
			t.Errorf("%s: %d keys of %s, want %d; many: %v; %d notices", c.sql, len(keys), c.of.Name, c.keys, many, n)
		}
		s.rollback()
	}
}

// Guards P3 and P9: the generated code serves the usual case, and a session that has run it survives any migration.
func TestTheReportFollowsMigrations(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	s := f.session(f.SuperuserDSN)
	const write = `insert into "Orders" values ('a', 1); update "Orders" set id = '2' where tenant = 'a';
delete from "Orders" where tenant = 'é'`
	const keys = "order:a:1 order:a:2 order:é:5"
	for _, c := range []struct{ migration, slow, want string }{
		{`select`, "0", keys},
		{`alter table "Orders" add extra int, drop buyer`, "0", keys},
		{`alter table "Orders" alter id type bigint`, "3", keys},
		{`create collation nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
			alter table "Orders" alter id type int, alter tenant type text collate nocase`, "0", keys},
	} {
		f.exec(c.migration)
		if slow, got := s.calls(write, "row_keys"), s.prepare(false); slow != c.slow || got != c.want {
			t.Errorf("%s: %s rows took the slow way, want %s; reports %q", c.migration, slow, c.slow, got)
		}
		s.rollback()
	}
	s.run(`begin; update "Orders" set tenant = 'É'`)
	if got := s.prepare(false); got != "order:É:5 order:é:5" {
		t.Errorf("keys that are equal by their collation: %q", got)
	}
}

// A name that could end a string or a comment stays out of the generated code, and is served without it.
func TestOddNamesAreNotGenerated(t *testing.T) {
	t.Parallel()
	const odd = `"x' $function$ -- end generated"`
	f := newGuest(t, rig.Postgres(t), `create table odd (`+odd+` int primary key)`,
		`create table plain ("End" int primary key)`)
	f.shardBy("odd", strings.Trim(odd, `"`))
	f.shardBy("plain", "End")
	if got := f.text(`select concat(prosrc ~ 'x''', prosrc ~ 'new."End"') from pg_proc
where oid = 'ringside.guard'::regproc`); got != "ft" {
		t.Errorf("the guard has the odd name, and the plain one: %s", got)
	}
	f.part(1, "moved", false, vnodeOf("8"))
	for _, table := range []string{"odd", "plain"} {
		f.wantCode(f.sql, `insert into `+table+` values (7)`, "")
		f.wantCode(f.sql, `insert into `+table+` values (8)`, codeNotOwner)
	}
}

// Code that was left out, because another transaction was generating, comes with a sidecar's next round.
func TestGeneratingWaitsForNobody(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	other := rig.Connect(t, f.dsn)
	f.wantCode(other, `begin; select ringside.report_table('plain', 'a', '{id}')`, "")
	f.exec(`select ringside.report_table('later', 'b', '{id}')`)
	f.wantCode(other, `commit`, "")
	const outdated = `select count(*)::text from ringside.regenerated()`
	before := f.text(outdated)
	_, err := f.EndpointNeeds(t.Context(), "s1", nil, nil)
	if after := f.text(outdated); err != nil || before != "1" || after != "0" {
		t.Errorf("outdated functions: first %s, then %s; %v", before, after, err)
	}
}

// Guards P4: the guard checks a shard key once, but only while the transaction has the locks of that check.
func TestTheGuardRemembersAKey(t *testing.T) {
	t.Parallel()
	f := &reporting{guest: newGuest(t, rig.Postgres(t), `create table lines (tenant text not null, id int primary key)`)}
	f.shardBy("lines", "tenant")
	f.part(1, "owned", true, vnodeOf("moving"))
	s := f.session(f.SuperuserDSN)
	for sql, want := range map[string]string{
		`insert into lines select 'a', generate_series(1, 9); delete from lines`:                           "1 0",
		`insert into lines values ('', 1), ('a', 2), ('a', 3); update lines set tenant = '' where id = 3`:  "4 0",
		`insert into lines select 'moving', generate_series(1, 9)`:                                         "9 0",
		`savepoint a; insert into lines values ('a', 1); rollback to a; insert into lines values ('a', 1)`: "2 0",
	} {
		if got := s.calls(sql, "admit", "shard_column"); got != want {
			t.Errorf("%s: admit and the slow way were called %s times, want %s", sql, got, want)
		}
		s.rollback()
	}
}

// Guards P3: a commit looks at no table while all are sound, and a session forgets that as soon as one is not.
func TestASessionKeepsWhichTablesAreSound(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	slices.SortFunc(f.tables, func(a, b ReportedTable) int { return strings.Compare(a.Reporter, b.Reporter) })
	s, trigger := f.session(f.SuperuserDSN), "ringside_report_"+ReporterOf(f.keyspaces[0]).ID
	const update = "update users set name = 'x' where id = 1;"
	wantSound := func(after string) {
		t.Helper()
		for _, tables := range [][]ReportedTable{f.tables, f.tables[1:]} {
			// Other tests' DDL can overflow the server's queue of invalidations, which ends all plans now and then.
			var searches, doubts int
			_, err := fmt.Sscan(s.calls(update+strings.Repeat(f.PrepareSQL(tables, false)+";", 20),
				"find_sound", "unreported"), &searches, &doubts)
			if err != nil || searches > 10 || doubts > 0 {
				t.Errorf("%s: 20 commits have searched %d times and doubted %d tables; %v", after, searches, doubts, err)
			}
			s.rollback()
		}
	}
	wantSound("at first")
	old, super := f.session(f.SuperuserDSN), rig.Connect(t, f.SuperuserDSN)
	for _, c := range []struct{ damage, write, want, repair string }{
		{"alter table users disable trigger " + trigger, update, "alias* user*", "select"},
		{"alter table users rename to former; create table users (like former); insert into users values (1)",
			update, "alias* user*", "drop table users; alter table former rename to users"},
		{"alter schema public rename to former; create schema public; create table users as select 1 as id, '' as name",
			update, "alias* user*", "drop schema public cascade; alter schema former rename to public"},
		{"create table grandchild () inherits (heir)", "insert into grandchild values (gen_random_uuid())", "base*",
			"alter table grandchild owner to " + f.Other},
		{"create table events_2 partition of events default; alter table events_2 disable trigger user",
			"insert into events values (20)", "event*", "alter table events_2 owner to " + f.Other},
	} {
		// Both transactions are older than the damage. What old finds by its snapshot must not mislead its next one.
		s.run("begin; insert into plain values (1)")
		old.run("begin isolation level repeatable read; insert into plain values (1)")
		f.wantCode(super, c.damage, "")
		old.run("select from ringside.view for share;" + f.PrepareSQL(f.tables, false) + "; rollback; begin")
		for _, s := range []*reportingSession{s, old} {
			if s.run(c.write); s.prepare(false) != c.want {
				t.Errorf("%s: reports %q, want %q", c.damage, s.prepare(false), c.want)
			}
			s.rollback()
		}
		f.wantCode(super, c.repair, "")
		f.install()
		wantSound(c.damage)
	}
}
