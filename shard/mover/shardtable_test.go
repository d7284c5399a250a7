package mover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/origin"
)

// soleShard is one shard, s1, whose role is no superuser. It owns no vnode, so a write that the guard sees fails.
type soleShard struct {
	*Mover
	realpg.Owned
	t    *testing.T
	ctx  context.Context // ends if the test hangs
	conn *pgx.Conn
}

func newSoleShard(t *testing.T, server *realpg.Server, schema string) *soleShard {
	t.Helper()
	s := &soleShard{t: t, Owned: server.OwnedDatabase(t, realpg.OwnedOptions{})}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	s.ctx = ctx
	s.Mover = &Mover{deps: Deps{DSN: func(string) (string, bool) { return s.DSN, true }}}
	fleet := origin.New(origin.Config{ConnectTimeout: time.Minute, AdminTimeout: time.Minute}, nil, nil)
	defer fleet.Close()
	if err := fleet.Apply([]origin.ShardConfig{{Name: "s1", DSN: s.DSN, MaxConnections: 4}}); err != nil {
		t.Fatal(err)
	}
	if err := fleet.Install(t.Context(), "s1", shard.View{Epoch: 1, Phase: shard.Done}, nil, nil); err != nil {
		t.Fatal(err)
	}
	s.conn = s.session(s.DSN, schema)
	return s
}

// session opens a session and runs sql in it.
func (s *soleShard) session(dsn, sql string) *pgx.Conn {
	s.t.Helper()
	conn, err := pgx.Connect(s.t.Context(), dsn)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { hangUp(context.Background(), conn) })
	s.in(conn, sql)
	return conn
}

func (s *soleShard) in(conn *pgx.Conn, sql string) {
	s.t.Helper()
	if _, err := conn.Exec(s.t.Context(), sql); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
}

func (s *soleShard) text(sql string) (text string) {
	s.t.Helper()
	if err := s.conn.QueryRow(s.t.Context(), `select coalesce((`+sql+`)::text, '')`).Scan(&text); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
	return text
}

func (s *soleShard) want(sql, want string) {
	s.t.Helper()
	if got := s.text(sql); got != want {
		s.t.Errorf("%s: %q, want %q", sql, got, want)
	}
}

func (s *soleShard) await(sql string) {
	s.t.Helper()
	rig.Await(s.t, sql, func() bool { return s.text(sql) == "true" })
}

func (s *soleShard) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// wantState compares a table's shard_by, stored, guarded and indexed.
func (s *soleShard) wantState(table, want string) {
	s.t.Helper()
	s.want(`select concat_ws(' ', shard_by, stored, guarded, indexed) from ringside.sharded_table
where tbl = '`+table+`'::regclass`, want)
}

// objects counts the columns, indexes and triggers of a table and its partitions, and names their files.
func (s *soleShard) objects(table string) string {
	return s.text(`select string_agg(concat_ws(' ', c.relname, c.relfilenode,
	(select count(*) from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped),
	(select count(*) from pg_index where indrelid = c.oid),
	(select count(*) from pg_trigger where tgrelid = c.oid)), ', ' order by c.relname)
from ringside.table_tree('` + table + `') r join pg_class c on c.oid = r`)
}

const eventsByDay = `create table events (tenant varchar(20) not null, day int, note text, primary key (day, tenant))
	partition by range (day);
create table events_1 partition of events for values from (0) to (10);
create table events_2 (note text, day int not null, tenant varchar(20) not null) partition by hash (tenant);
create table events_2a partition of events_2 for values with (modulus 1, remainder 0);
alter table events attach partition events_2 for values from (10) to (20);
insert into events select 't' || n, n % 20, 'x' from generate_series(1, 2000) n;`

func TestShardTableAndDetachTable(t *testing.T) {
	t.Parallel()
	s := newSoleShard(t, rig.Postgres(t), eventsByDay+`create domain code as text; create schema "App";
create table users (id bigint primary key); insert into users select generate_series(1, 2000);
create table "App"."a ""long"" table with a name that uses all 63 bytes: äöüäö" ("Te ""x""" code primary key)`)
	for _, c := range []struct{ table, quoted, column string }{
		{"users", "users", "id"},
		{"events", "events", "tenant"},
		{`App.a "long" table with a name that uses all 63 bytes: äöüäö`,
			`"App"."a ""long"" table with a name that uses all 63 bytes: äöüäö"`, `Te "x"`},
	} {
		before := s.objects(c.quoted)
		reader := s.session(s.DSN, `begin; lock table `+c.quoted+` in access share mode`) // no step waits for it
		done := make(chan error)
		for range 2 {
			go func() { done <- s.ShardTable(s.ctx, "s1", c.table, c.column) }()
		}
		s.must(errors.Join(<-done, <-done))
		s.in(reader, `commit`)
		s.wantState(c.quoted, c.column+" f t t")
		s.want(`select max((select count(*) from pg_index where indrelid = r))
from ringside.table_tree('`+c.quoted+`') r`, "2")
		state, err := Sharding{Table: c.table, Column: c.column}.Check(t.Context(), s.conn)
		if err != nil || !state.Guarded || !state.Indexed || state.Stored || state.Partitioned != (c.table == "events") {
			t.Errorf("%s: %+v, %v", c.table, state, err)
		}
		for range 2 {
			s.must(s.DetachTable(t.Context(), "s1", c.table))
			if after := s.objects(c.quoted); after != before {
				t.Errorf("%s was %s, and is %s", c.table, before, after)
			}
		}
	}
	s.must(s.DetachTable(t.Context(), "s1", "gone"))
}

func TestShardTableRepairs(t *testing.T) {
	t.Parallel()
	s := newSoleShard(t, rig.Postgres(t), eventsByDay+`create table users (id int primary key, n int not null);
create table stored (id int primary key, n int not null); select ringside.attach('stored', 'id')`)
	s.must(s.ShardTable(t.Context(), "s1", "events", "tenant"))
	s.must(s.ShardTable(t.Context(), "s1", "users", "id"))
	for _, c := range []struct{ table, column, migration, broken string }{
		{"users", "id", `alter table users disable trigger all; alter table users enable trigger all`,
			"id f f t"},
		{"users", "id", `alter table users drop constraint users_pkey, add primary key (n, id)`, "id f t f"},
		{"users", "uid", `alter table users rename id to uid`, "uid f t t"},
		{"users", "uid", `alter table users drop n, add primary key (uid)`, "uid f t f"},
		{"events", "tenant", `alter table events_2a disable trigger ringside_guard`, "tenant f f t"},
		{"events", "tenant", `create table events_3 partition of events default`, "tenant f t t"},
		{"events", "tenant", `alter table events drop constraint events_pkey, add primary key (tenant, day)`,
			"tenant f t f"},
		{"stored", "id", `alter table stored disable trigger all`, "id t f t"},
		{"stored", "id", `drop index stored_ringside_vnode_id_idx`, "id t t f"},
	} {
		s.in(s.conn, c.migration)
		s.wantState(c.table, c.broken)
		s.must(s.ShardTable(t.Context(), "s1", c.table, c.column))
		s.wantState(c.table, c.broken[:len(c.column)+2]+" t t")
		s.want(`select string_agg(distinct concat((select count(*) from pg_index where indrelid = r), ' ',
	(select count(*) from pg_trigger where tgrelid = r and tgenabled = 'A')), ', ')
from ringside.table_tree('`+c.table+`') r`, "2 2")
	}
}

func TestShardingRefusesByName(t *testing.T) {
	t.Parallel()
	s := newSoleShard(t, rig.Postgres(t), eventsByDay+`create view v as select 1 as id; create table nokey (id int not null);
create table odd (id int primary key, maybe int, at timestamptz not null, n numeric not null, c char(3) not null);
create table parent (id int primary key); create table heir () inherits (parent);
create table users (id int primary key, n int not null); select ringside.guard_table('users', 'id');
create table stored (id int primary key, n int not null); select ringside.attach('stored', 'id');
create table own (id int primary key, ringside_vnode int);
create schema closed; create table closed.t (id int primary key);
revoke create on schema closed from current_user; grant create on schema public to public`)
	s.session(s.OtherDSN, `create table theirs (id int primary key)`)
	for _, c := range []struct{ table, column, want string }{
		{"nothing", "id", "no table nothing"},
		{"part", "id", "no table part"},
		{"v", "id", "not a permanent table"},
		{"events_1", "tenant", "is a partition: shard table public.events instead"},
		{"parent", "id", "inheritance"},
		{"nokey", "id", "no primary key"},
		{"odd", "ctid", "no column ctid"},
		{"odd", "maybe", "column maybe of table public.odd may be null"},
		{"odd", "at", "is of type timestamp with time zone"},
		{"odd", "n", "is of type numeric"},
		{"odd", "c", "is of type character"},
		{"users", "n", "sharded by column id already"},
		{"stored", "n", "sharded by column id already"},
		{"own", "id", "column ringside_vnode of table public.own is not"},
		{"theirs", "id", "grant " + s.Other + " to " + s.Owner},
		{"closed.t", "id", "grant it create on schema closed"},
	} {
		s.in(s.conn, `begin read only`)
		_, checked := Sharding{Table: c.table, Column: c.column}.Check(t.Context(), s.conn)
		s.in(s.conn, `rollback`)
		for _, err := range []error{checked, Sharding{Table: c.table, Column: c.column}.Index(t.Context(), s.conn)} {
			if _, ok := errors.AsType[*TableError](err); !ok || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s by %s: %v, want %q", c.table, c.column, err, c.want)
			}
		}
	}
	s.want(`select count(*) from pg_class where relname ~ '_ringside_idx'`, "0")
	s.want(`select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()`, "0")
}

// Guards P9: a step that an open transaction holds up names it, lets other writers pass, and goes on after it.
func TestShardingWaitsBesideAnOpenTransaction(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	s := newSoleShard(t, rig.OwnPostgres(t, nil), eventsByDay+`create table users (id int primary key)`)
	const pass = `set ringside.mover = on; set statement_timeout = '30s'; `
	for i, c := range []struct {
		table, column, write string
		step                 func(Sharding, context.Context, *pgx.Conn) error
	}{
		{"users", "id", `insert into users values (%d)`, Sharding.Index},
		{"users", "id", `insert into users values (%d)`, Sharding.Guard},
		{"events", "tenant", `insert into events_1 values ('%d', 1)`, Sharding.Index},
		{"events", "tenant", `insert into events_1 values ('%d', 1)`, Sharding.Guard},
	} {
		open := s.session(s.DSN, pass+`begin; `+fmt.Sprintf(c.write, 2*i))
		process := fmt.Sprint("process ", open.PgConn().PID())
		// An attempt is given up, as by a kill. Of an index it leaves an invalid one.
		ctx, cancel := context.WithCancel(s.ctx)
		work := Sharding{Table: c.table, Column: c.column, Waiting: func(what string) {
			if what == process {
				cancel()
			}
		}}
		if err := c.step(work, ctx, s.session(s.DSN, ``)); err == nil || !strings.Contains(err.Error(), process) {
			t.Errorf("%s, step %d: %v, want that it waits for %s", c.table, i, err, process)
		}
		cancel()

		waits, done := make(chan string, 100), make(chan error, 1)
		work.Waiting = func(what string) { waits <- what }
		conn := s.session(s.DSN, `set lock_timeout = 1; set statement_timeout = '20s'`)
		go func() { done <- c.step(work, s.ctx, conn) }()
		for what := ""; what != process; {
			select {
			case what = <-waits:
			case err := <-done:
				t.Fatalf("%s, step %d did not wait: %v", c.table, i, err)
			}
		}
		s.session(s.DSN, pass+fmt.Sprintf(c.write, 2*i+1))
		s.in(open, `commit`)
		s.must(<-done)
		var limits string
		s.must(conn.QueryRow(t.Context(),
			`select current_setting('lock_timeout') || ' ' || current_setting('statement_timeout')`).Scan(&limits))
		if limits != "1ms 20s" {
			t.Errorf("the session's limits are %s afterwards", limits)
		}
	}
	s.wantState("users", "id f t t")
	s.wantState("events", "tenant f t t")
	s.want(`select count(*) from pg_index where not indisvalid`, "0")
}

// Autovacuum gives way to no short attempt, and may take hours on a large table.
func TestShardingMakesAutovacuumGiveWay(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.OwnPostgres(t, map[string]string{"autovacuum": "on", "autovacuum_naptime": "1"})
	s := newSoleShard(t, server, `create table users (id int primary key, pad text)
	with (fillfactor = 10, autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
insert into users select n, repeat('x', 700) from generate_series(1, 5000) n`)
	s.await(`exists (select from pg_locks where relation = 'users'::regclass and mode = 'ShareUpdateExclusiveLock')`)
	s.must(Sharding{Table: "users", Column: "id"}.Guard(s.ctx, s.conn)) // the vacuum would take ten minutes
	s.wantState("users", "id f t f")
}

func TestLastingHolders(t *testing.T) {
	a, b, vacuum := holder{"3/1", 10, false}, holder{"4/7", 11, false}, holder{"5/2", 12, true}
	next := holder{"3/2", 10, false}
	for _, c := range []struct {
		before, now []holder
		want        string
	}{
		{nil, []holder{a}, ""},
		{[]holder{a, b}, []holder{b, a}, "process 10, process 11"},
		{[]holder{a, b}, []holder{next, b}, "process 11"},
		{[]holder{vacuum}, []holder{vacuum}, ""},
		{[]holder{{"-1/0", 0, false}}, []holder{{"-1/0", 0, false}}, "a prepared transaction"},
	} {
		if got := processNames(holderPIDs(lasting(c.before, c.now))); got != c.want {
			t.Errorf("%v, then %v: %q, want %q", c.before, c.now, got, c.want)
		}
	}
}
