package origin

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// reporting is a shard whose keyspaces' tables belong to another role, and have their report triggers.
type reporting struct {
	guest
	keyspaces []*keyspace.Keyspace
	tables    []ReportedTable
}

const reportedTables = `
create table users (id bigint primary key, name text);
create table "Orders" (tenant text, id int, buyer bigint references users on delete cascade, primary key (tenant, id));
create table events (id int primary key) partition by range (id);
create table events_1 partition of events for values from (0) to (10);
create table base (id uuid primary key); create table heir () inherits (base);
create table plain (id int); create table later (id int);
create function touch() returns trigger language plpgsql as
	'begin update public.users set name = current_user where id = new.id; return null; end';
create constraint trigger touch after insert on later initially deferred for each row execute function touch();
create function run(statements text) returns void language plpgsql as 'begin execute statements; end';
insert into users values (1), (2); insert into "Orders" values ('é', 5, 1); insert into events values (1)`

func newReporting(t testing.TB) *reporting {
	t.Helper()
	f := &reporting{guest: newGuest(t, rig.Postgres(t))}
	f.wantCode(rig.Connect(t, f.SuperuserDSN), fmt.Sprintf(`grant %s to %s; grant create on schema public to %[1]s;
grant usage on schema ringside to %[1]s; set role %[1]s;`, f.Other, f.Owner)+reportedTables, "")
	for _, spec := range []keyspace.Spec{
		{Name: "user", Pattern: "user:{id:int}", Table: "users"},
		{Name: "alias", Pattern: "alias:{id:int}", Table: "users"},
		{Name: "order", Pattern: "order:{tenant}:{id:int}", Table: "Orders", ShardBy: "tenant"},
		{Name: "event", Pattern: "event:{id:int}", Table: "events"},
		{Name: "early", Pattern: "early:{id:int}", Table: "events_1"},
		{Name: "base", Pattern: "base:{id:uuid}", Table: "base"},
	} {
		ks := compile(t, spec)
		f.keyspaces = append(f.keyspaces, ks)
		f.tables = append(f.tables, ReportedTable{Reporter: ReporterOf(ks).ID, Schema: "public", Name: ks.Table})
	}
	f.install()
	return f
}

func (f *reporting) install() {
	f.t.Helper()
	for _, ks := range f.keyspaces {
		r, table := ReporterOf(ks), pgx.Identifier{ks.Table}.Sanitize()
		f.exec(`select ringside.report_table($1::text::regclass, $2, $3)`, table, r.ID, r.Columns)
		if f.text(`select ringside.has_report($1::text::regclass, $2)::text`, table, r.ID) != "true" {
			f.t.Errorf("table %s lacks its triggers", table)
		}
	}
}

// reportingSession is a session as the endpoint opens it.
type reportingSession struct {
	*pgconn.PgConn
	f      *reporting
	report Report
}

func (f *reporting) session(dsn string) *reportingSession {
	f.t.Helper()
	s := &reportingSession{f: f}
	cfg, err := pgconn.ParseConfig(dsn)
	if err != nil {
		f.t.Fatal(err)
	}
	cfg.RuntimeParams["ringside.endpoint"] = "on"
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		s.report.Note([]byte(n.Code), []byte(n.Message), []byte(n.Detail))
	}
	if s.PgConn, err = pgconn.ConnectConfig(f.t.Context(), cfg); err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = s.Conn().Close() }) // the test is over
	return s
}

// run returns the last row of the statements.
func (s *reportingSession) run(sql string) (last [][]byte) {
	s.f.t.Helper()
	results, err := s.Exec(s.f.t.Context(), sql).ReadAll()
	if err != nil {
		s.f.t.Fatalf("%s: %v", sql, err)
	}
	for _, result := range results {
		if n := len(result.Rows); n > 0 {
			last = result.Rows[n-1]
		}
	}
	return last
}

// prepare returns the keys of the report, with name* for a keyspace that is to be flushed, and name? for one that
// older sidecars flush and others compare by its fingerprint.
func (s *reportingSession) prepare(altered bool) string {
	s.f.t.Helper()
	row := s.run(s.f.PrepareSQL(s.f.tables, altered))
	if err := s.report.Prepared(row); err != nil {
		s.f.t.Fatal(err)
	}
	var all []string
	for _, ks := range s.f.keyspaces {
		keys, many := s.report.Keys(ks, ReporterOf(ks))
		if many {
			all = append(all, ks.Name+"*")
		} else if strings.Contains(string(row[0]), " "+ReporterOf(ks).ID+" "+onlyAltered) {
			all = append(all, ks.Name+"?")
		}
		for _, k := range keys {
			all = append(all, string(k))
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func (s *reportingSession) rollback() {
	s.f.t.Helper()
	s.run("rollback")
	s.report.Reset()
}

func (s *reportingSession) holdsView() bool {
	return string(s.run("select ringside.holds_view()")[0]) == "t"
}

// Guards P3 for SQL: each change of a cached row is reported by its key, or else its keyspace is.
func TestWhatATransactionReports(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	const (
		one, both = "alias:1 user:1", "alias* user*"
		update    = "update users set name = 'x' where id = 1;"
		uuid      = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	)
	trigger := "ringside_report_" + f.tables[0].Reporter
	s, super := f.session(f.OtherDSN), f.session(f.SuperuserDSN)
	for _, c := range []struct {
		sql, want string
		altered   bool
		in        *reportingSession
	}{
		{sql: "select * from users for update; insert into plain values (1)"},
		{sql: "set transaction read only; select * from users"},
		{sql: "update users set name = 'x' where false; insert into plain values (1)"},
		{sql: update, want: one},
		{sql: update + "set transaction read only", want: one},
		{sql: "set transaction isolation level serializable;" + update, want: one},
		{sql: "update users set id = -3 where id = 2", want: "alias:-3 alias:2 user:-3 user:2"},
		{sql: "delete from users where id = 1", want: "alias:1 order:é:5 user:1"},
		{sql: "insert into later values (1)", want: one},
		{sql: "merge into users using (values (1), (7)) v(n) on id = n when matched then update set name = 'x' " +
			"when not matched then insert values (n)", want: "alias:1 alias:7 user:1 user:7"},
		{sql: "copy users (id) from program 'echo 8'", want: "alias:8 user:8", in: super},
		{sql: "create table events_2 partition of events default; update events set id = 11",
			want: "early:1 event* ", altered: true},
		{sql: "update events_1 set id = 2", want: "early:1 early:2 event:1 event:2"},
		{sql: "insert into heir values (upper('" + uuid + "')::uuid)", want: "base:" + uuid},
		{sql: `insert into "Orders" values ('', 1), ('a:b', 1), (repeat('x', 2000), 1), ('a, b', 1)`,
			want: "order:a, b:1"},

		// The client's settings.
		{sql: "set local client_encoding = latin1; set local client_min_messages = error; " +
			"set local search_path = ''; set local standard_conforming_strings = off; delete from public.users",
			want: "alias:1 alias:2 order:é:5 user:1 user:2"},
		{sql: "set local ringside.endpoint = off;" + update, want: one},
		{sql: "set local session_replication_role = replica;" + update, want: one, in: super},
		{sql: "set local role " + f.Other + ";" + update, want: one, in: super},
		{sql: "set local ringside.unreported = ' " + f.tables[0].Reporter + "';" + update, want: both},

		// Changes without keys.
		{sql: "set local ringside.reported = 399000; insert into users select generate_series(10, 1010); " +
			"update events set id = id",
			want: "alias* early:1 event:1 user*"},
		{sql: `truncate "Orders"`, want: "order*"},
		{sql: "truncate events_1", want: "early* event*"},
		{sql: "alter table users rename id to to_json; update users set name = 'x'", want: both},
		{sql: `alter table "Orders" drop tenant; delete from "Orders"`, want: "order*"},

		// Migrations, also inside a function. With a ? they are left to the fingerprint.
		{sql: "alter table users add age int", want: "alias? user?", altered: true},
		{sql: "alter table users rename name to nick", want: "alias? user?", altered: true},
		{sql: update + "alter table users alter name set default 'z'",
			want: "alias:1 alias? user:1 user?", altered: true},
		{sql: "alter table users rename id to x; alter table users rename name to id; update users set id = 'x'; " +
			"alter table users rename id to name; alter table users rename x to id", want: both, altered: true},
		{sql: "alter table users add check (run('select') is not null)", want: both, altered: true},
		{sql: "alter table users enable row level security", want: both, altered: true},
		{sql: "drop table base cascade", want: "base*", altered: true},
		{sql: "alter table events detach partition events_1", want: "early* event?", altered: true},
		{sql: "create table child (id bigint references users); create index on users (name)", altered: true},
		{sql: "alter table plain add age int;" + update, want: one, altered: true},
		{sql: "savepoint a; alter table users add age int; rollback to a", altered: true},
		{sql: "select run('alter table users add age int')", want: "alias? user?"},
		{sql: "select run('alter table users disable trigger " + trigger + "');" + update +
			"select run('alter table users enable always trigger " + trigger + "')", want: both},
		{sql: "select run('alter table users rename to former; create table users (id int)'); " +
			"insert into users values (1)", want: both},
	} {
		s := cmp.Or(c.in, s)
		s.run("begin;" + c.sql)
		got := s.prepare(c.altered)
		if want := strings.TrimSpace(c.want); got != want {
			t.Errorf("%s: reports %q, want %q", c.sql, got, want)
		}
		hasKeys := strings.Contains(c.want, ":")
		if s.holdsView() != hasKeys && !strings.Contains(c.want, "*") || hasKeys && !s.report.View().Same(at) {
			t.Errorf("%s: holds the view: %v, %v", c.sql, s.holdsView(), s.report.View())
		}
		if s.report.Empty() == strings.ContainsAny(c.want, ":*") {
			t.Errorf("%s: the report is empty: %v", c.sql, s.report.Empty())
		}
		s.rollback()
	}

	s.run("begin; insert into users select generate_series(10, 5000)")
	if keys, n := s.report.Count(ReporterOf(f.keyspaces[0])), s.report.Notices(); keys != 4991 || n > keys/20 {
		t.Errorf("a large statement has reported %d keys in %d notices", keys, n)
	}
	s.rollback()

	s.run("begin; set local statement_timeout = 0; set local idle_in_transaction_session_timeout = 0; " +
		"insert into later values (2)")
	s.prepare(false)
	const state = `select concat_ws(' ', current_setting('statement_timeout'), current_setting('lock_timeout'),
current_setting('idle_in_transaction_session_timeout'), name) from users where id = 2`
	if got := string(s.run(state)[0]); got != "30s 30s 30s "+f.Other {
		t.Errorf("the time limits, and the role that ran the deferred trigger: %s", got)
	}
	s.rollback()
}

// A table whose trigger does not work is flushed if the transaction has written it, and only then.
func TestAWriteWithoutAWorkingTriggerIsNoticed(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	s := f.session(f.OtherDSN)
	users, events := "ringside_report_"+f.tables[0].Reporter, "ringside_report_"+f.tables[3].Reporter
	for _, c := range []struct{ damage, write, want string }{
		{"drop trigger " + users + " on users", "update users set name = 'x'", "alias* user*"},
		{"alter table users disable trigger user", "update users set name = 'x'", "alias* user*"},
		{"alter table events_1 disable trigger " + events, "update events set id = 1", "early:1 event*"},
		{"create table second_heir () inherits (base)", "insert into second_heir values (gen_random_uuid())", "base*"},
		{"drop table events; create table events (id int primary key) partition by range (id); " +
			"create table events_1 partition of events default", "insert into events_1 values (1)", "early* event*"},
	} {
		damage := func() { f.exec("set role " + f.Other + "; " + c.damage + "; reset role") }
		// A snapshot that is older than the damage. It cannot show a new child by inheritance.
		if strings.Contains(c.damage, "inherits") {
			damage()
		} else {
			s.run("begin isolation level repeatable read; select 1")
			damage()
			if s.run(c.write); s.prepare(false) != c.want {
				t.Errorf("%s, in an older snapshot: reports %q, want %q", c.damage, s.prepare(false), c.want)
			}
			s.rollback()
		}
		for write, want := range map[string]string{c.write: c.want, "insert into plain values (1)": ""} {
			s.run("begin;" + write)
			if got := s.prepare(false); got != want {
				t.Errorf("%s; %s: reports %q, want %q", c.damage, write, got, want)
			}
			s.rollback()
		}
		f.install()
	}

	// A change of the trigger that was rolled back leaves its mark on the catalog's row.
	f.exec("begin; alter table users disable trigger user; rollback")
	s.run("begin isolation level repeatable read; update users set name = 'x' where id = 1")
	if got := s.prepare(false); got != "alias:1 user:1" {
		t.Errorf("after a migration that was rolled back: reports %q", got)
	}
	s.rollback()
}

// The view that a transaction is told is never one from before its lock.
func TestTheViewIsReadAfterTheLock(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	s, now := f.session(f.OtherDSN), at
	for _, level := range []string{"read committed", "repeatable read", "serializable"} {
		s.run("begin isolation level " + level + "; update users set name = 'x'")
		now.Epoch++
		if _, err := f.Advance(t.Context(), "s1", now, nil); err != nil {
			t.Fatalf("an open transaction holds up the view: %v", err)
		}
		s.prepare(false)
		want := shard.View{} // it has to be asked for in another session
		if level == "read committed" {
			want = now
		}
		if got := s.report.View(); !got.Same(want) || !s.holdsView() {
			t.Errorf("%s: view %v, want %v; holds it: %v", level, got, want, s.holdsView())
		}
		s.rollback()
	}
}

func TestTheReportTriggerCannotBeBorrowed(t *testing.T) {
	t.Parallel()
	f := newReporting(t)
	f.session(f.OtherDSN).run(`create function check_role() returns int language plpgsql immutable as $$ begin
	if current_user <> session_user then raise exception 'runs as %', current_user; end if; return 7; end $$;
create type own as enum ('7');
create function own_text(own) returns text immutable language sql as 'select public.check_role()::text';
create function own_json(own) returns json immutable language sql as 'select to_json(public.check_role())';
create cast (own as text) with function own_text as implicit;
create cast (own as json) with function own_json;
create domain checked as own check (public.check_role() = 7);
create temp table pg_class (oid oid); create domain pg_temp.text as int check (public.check_role() = 0);
create table t (id own, other checked);
create function concat(own) returns pg_catalog.text language sql as 'select (public.check_role())::pg_catalog.text';
create function textcat(pg_catalog.text, pg_catalog.text) returns pg_catalog.text language sql as
	'select (public.check_role())::pg_catalog.text';
create function odd(pg_catalog.text, pg_catalog.text) returns boolean language sql as 'select public.check_role() > 7';
create function odd(int, int) returns boolean language sql as 'select public.check_role() operator(pg_catalog.>) 7';
do $$ declare op name; kind regtype; begin
	foreach op in array '{=,<>,<,>}'::name[] loop foreach kind in array '{pg_catalog.text,int}'::regtype[] loop
		execute format('create operator public.%s (leftarg = %s, rightarg = %2$s, function = odd)', op, kind);
	end loop; end loop; end $$;
create table u (id own);
create trigger a after insert or update or delete on u for each row execute function ringside.report('a', 'id');
create trigger b after insert or update or delete on u
	when (ringside.defer_reports('a')) execute function ringside.report('a');
create trigger a after insert or update or delete on t for each row
	execute function ringside.report('a', 'id', 'other');
create trigger b after insert or update or delete on t for each row execute function ringside.report('b', 'to_json');
set search_path = pg_temp, public, pg_catalog;
insert into t values ('7', '7'); update t set id = id; delete from t;
insert into u select '7' from generate_series(1, 300); update u set id = id; delete from u`)
}

func TestAReportIsBounded(t *testing.T) {
	ks := users(t)
	by := ReporterOf(ks)
	var r Report
	note := func(id string, n int) bool {
		return r.Note([]byte(codeReportedRow), []byte(id), hex.AppendEncode(nil, fmt.Append(nil, n)))
	}
	if r.Note([]byte("00000"), []byte(by.ID), nil) || note("the client's own text", 1) || !r.Empty() {
		t.Error("a notice of the client was taken")
	}
	for n := range 2 * mostReportedKeys {
		note(by.ID, n%mostReportedKeys)
	}
	if keys, many := r.Keys(ks, by); len(keys) != mostReportedKeys || many {
		t.Errorf("%d keys, many: %v", len(keys), many)
	}
	note(by.ID, -1)
	if keys, many := r.Keys(ks, by); len(keys) != 0 || !many {
		t.Errorf("over the bound: %d keys, many: %v", len(keys), many)
	}
	r.Reset()
	for n := range mostReportedBytes/2000 + 1 {
		r.Note([]byte(codeReportedRow), []byte(by.ID), fmt.Appendf(nil, "%02000d", n))
	}
	if _, many := r.Keys(ks, by); !many || r.bytes != 0 {
		t.Errorf("with long keys: many: %v, %d bytes are kept", many, r.bytes)
	}
	r.Reset()
	for n := range mostReporters {
		note(fmt.Sprintf("%016x", n), 1)
	}
	note(by.ID, 1)
	if _, many := r.Keys(ks, by); !many || len(r.changes) != mostReporters {
		t.Errorf("with %d reporters: many: %v", len(r.changes), many)
	}
}
