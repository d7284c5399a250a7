package origin

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

var isolationLevels = []string{"read committed", "repeatable read", "serializable"}

// endpointSession connects as the SQL endpoint does.
func endpointSession(t testing.TB, dsn string) *pgx.Conn {
	t.Helper()
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		t.Fatal(err)
	}
	config.RuntimeParams["ringside.endpoint"] = "on"
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}

// wantCheck runs a check in a read-only transaction of each level. want is the SQLSTATE and the DETAIL, or empty.
func (f *fixture) wantCheck(conn *pgx.Conn, when, want, sql string, args ...any) {
	f.t.Helper()
	for _, level := range isolationLevels {
		f.wantCode(conn, `begin read only isolation level `+level, "")
		_, err := conn.Exec(f.t.Context(), sql, args...)
		got := ""
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
			got = pg.Code + " " + pg.Detail
		} else if err != nil {
			f.t.Fatal(err)
		}
		if got != want {
			f.t.Errorf("%s, %s: %s %v: %v, want %q", when, level, sql, args, err, want)
		}
		f.wantCode(conn, `rollback`, "")
	}
}

// Guards P4: a role without rights on ringside's tables learns whether the shard may be read for a key.
func TestTheEndpointsChecks(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	f.exec(`grant usage on schema ringside to ` + f.Other)
	client := endpointSession(t, f.OtherDSN)
	f.wantCode(client, `set search_path = ''`, "")
	const key, twin = "é", "of the same vnode"
	vnode := vnodeOf(key)
	want := func(when, ofKey, ofTwin, ofAll string) {
		t.Helper()
		f.wantCheck(client, when, ofKey, ServesKeySQL, vnode, []byte(key))
		f.wantCheck(client, when, ofTwin, ServesKeySQL, vnode, []byte(twin))
		f.wantCheck(client, when, ofKey, ServesKeysSQL, []int{vnode ^ 1, vnode}, [][]byte{{0xff, 0}, []byte(key)})
		f.wantCheck(client, when, ofAll, ServesAllSQL)
	}
	const moved, closed, unknown = "RS002 s2", "RS004 s2", "RS002 "
	want("without a summary", "", "", "")
	f.exec(summarizeSQL)
	want("with a summary", "", "", "")
	for _, c := range [][2]string{{"owned", ""}, {"frozen", ""}, {"closed", closed}, {"moved", moved}} {
		f.part(1, c[0], true, vnode)
		want("source, "+c[0], c[1], c[1], c[1])
	}
	f.exec(`update ringside.owner set state = 'moved', moved_to = 's2', move_id = null where move_id = 1;
update ringside.part set state = 'gone'`)
	want("cleaned", moved, moved, moved)
	f.wantCheck(client, "rows have only left", "", ServedSinceSQL, 3600_000)

	f.exec(`insert into ringside.override (shard_key, vnode, state) values ($1, $2, 'owned')`, key, vnode)
	want("the key has stayed", "", moved, moved)
	f.exec(`insert into ringside.part (id, side, state, peer) values (2, 'destination', 'incoming', 's2')`)
	f.exec(`update ringside.owner set state = 'incoming', moved_to = null, move_id = 2, overrides = true where vnode = $1`,
		vnode)
	want("incoming", "", unknown, unknown)
	f.exec(`update ringside.part set state = 'owned' where id = 2`)
	want("arrived", "", "", "")
	f.wantCheck(client, "rows have come back", unknown, ServedSinceSQL, 3600_000)
	f.wantCheck(client, "rows came back before", "", ServedSinceSQL, 0)

	f.exec(`update ringside.owner set state = 'owned', move_id = null where move_id = 2;
update ringside.override set state = 'vnode', move_id = 3`)
	for _, c := range [][2]string{{"frozen", ""}, {"closed", closed}, {"moved", moved}} {
		f.part(3, c[0], true)
		want("the key is "+c[0], c[1], "", c[1])
	}
	f.exec(`update ringside.override set state = 'moved', moved_to = 's2', move_id = null;
update ringside.part set state = 'gone'`)
	want("the key has left", moved, "", moved)

	f.exec(`delete from ringside.override; delete from ringside.owner where overrides; ` + summarizeSQL)
	want("never owned", unknown, unknown, unknown)

	f.wantCheck(client, "the same epoch", "", ServesEpochSQL, at.Epoch)
	f.wantCheck(client, "a later epoch", "", ServesEpochSQL, at.Epoch+1)
	f.wantCheck(client, "an earlier epoch", "RS001 7/3/0", ServesEpochSQL, at.Epoch-1)
}

// deferGuards does what a sidecar with the SQL endpoint does.
func (f *fixture) deferGuards() {
	f.t.Helper()
	f.exec(`select ringside.defer_guard(tbl) from ringside.undeferred()`)
	if left := f.text(`select string_agg(tbl::text, ' ') from ringside.undeferred()`); left != "<null>" {
		f.t.Fatalf("not deferred: %s", left)
	}
}

// newDeferred has a table of each form, and partitions that came before and after the pair.
func newDeferred(t *testing.T) guest {
	f := newGuest(t, rig.Postgres(t), partitionedEvents, `create table users (id text primary key, n int)`)
	f.shardBy("events", "tenant")
	f.exec(`select ringside.attach('users', 'id')`)
	f.deferGuards()
	f.exec(`create schema late; create table late.events_2 partition of events for values from (10) to (20);
create table events_3 (like events); alter table events attach partition events_3 for values from (20) to (30)`)
	return f
}

const advisoryLocks = `select count(*)::text from pg_locks where locktype = 'advisory' and pid = $1`

// Guards P4: an endpoint transaction holds no lock of a move until it commits, and is judged by the owner then.
func TestTheDeferredGuard(t *testing.T) {
	t.Parallel()
	f := newDeferred(t)
	client := endpointSession(t, f.dsn)
	vnode := vnodeOf("a")
	for _, c := range []struct{ write, note string }{
		{`insert into users values ('a')`, `users["a"]`},
		{`insert into events values ('a', 1)`, `events["1", "a"]`},
		{`insert into events values ('a', 11)`, `events["11", "a"]`},
		{`insert into events_3 values ('a', 21)`, `events["21", "a"]`},
	} {
		for _, level := range isolationLevels {
			f.part(1, "owned", false, vnode)
			f.wantCode(client, fmt.Sprintf(`begin isolation level %s; set local ringside.mover = on;
set local ringside.endpoint = off; set local ringside.fenced = %d; %s`, level, vnode, c.write), "")
			if n := f.text(advisoryLocks, client.PgConn().PID()); n != "0" {
				t.Fatalf("%s: the open transaction has %s advisory locks", c.write, n)
			}
			f.part(1, "moved", false, vnode)
			_, err := client.Exec(t.Context(), `commit`)
			refusal(t, level+": "+c.write, err, codeNotOwner)
		}
		_, err := f.sql.Exec(t.Context(), `begin; `+c.write)
		refusal(t, "another session, at once: "+c.write, err, codeNotOwner)
		f.exec(`rollback`)

		f.part(1, "owned", false, vnode)
		f.wantCode(client, `begin; `+c.write, "")
		f.part(1, "owned", true, vnode)
		f.wantNoted(client, `commit`, c.note)
	}
	f.wantNoted(client, `begin; savepoint s; delete from users; rollback to s; commit`, ``)
	f.wantNoted(f.sql, `begin; set local ringside.mover = on; delete from events; alter table events add x int; commit`, ``)
}

func TestGuardNowLetsDDLFollowAWrite(t *testing.T) {
	t.Parallel()
	f := newDeferred(t)
	f.exec(`create table child (id text references users deferrable initially deferred)`)
	f.part(1, "owned", true, vnodeOf("a"))
	client := endpointSession(t, f.dsn)
	const write = `begin; insert into events values ('a', 1), ('a', 11); insert into child values ('later'); `
	f.wantCode(client, write+`alter table events add x int`, "55006")
	f.wantNoted(client, `rollback; `+write+GuardNowSQL+`; alter table events add x int;
insert into events values ('a', 12); alter table events add y int; insert into users values ('later'); commit`,
		`events["1", "a"] events["11", "a"] events["12", "a"]`)

	f.wantCode(client, `begin isolation level repeatable read; select 1`, "")
	f.exec(`drop schema late cascade`)
	f.wantCode(client, GuardNowSQL+`; commit`, "")
}

// Guards P4: a table with half of the pair does not count as guarded, and each repair leaves it guarded.
func TestHalfAPairIsNoticed(t *testing.T) {
	t.Parallel()
	f := newDeferred(t)
	client := endpointSession(t, f.dsn)
	f.part(1, "moved", false, vnodeOf("a"))
	const guarded = `select guarded::text from ringside.sharded_table where tbl = 'events'::regclass`
	const byCommand = `select ringside.guard_table('events', shard_by) from ringside.sharded_table
where tbl = 'events'::regclass`
	const bySidecar = `select ringside.defer_guard('events')`
	for _, c := range []struct{ harm, repair string }{
		{`drop trigger ringside_guard_deferred on events`, bySidecar},
		{`drop trigger ringside_guard_deferred on events`, byCommand},
		{`alter table late.events_2 disable trigger ringside_guard_deferred`, bySidecar},
		{`alter table events enable trigger ringside_guard_deferred`, byCommand},
		{`alter table events disable trigger all; ` + bySidecar, byCommand},
		{`alter table events rename tenant to org; alter table events disable trigger ringside_guard`, byCommand},
	} {
		f.exec(c.harm)
		if f.text(guarded) != "false" {
			t.Errorf("guarded after %s", c.harm)
		}
		f.exec(c.repair)
		if f.text(guarded) != "true" {
			t.Errorf("not guarded after %s; %s", c.harm, c.repair)
		}
		f.wantCode(client, `insert into events values ('a', 11)`, codeNotOwner)
		f.wantCode(f.sql, `insert into events values ('a', 11)`, codeNotOwner)
		f.deferGuards()
	}

	f.wantCode(client, `alter table events detach partition events_3; insert into events_3 values ('a', 21)`, "")
	f.exec(`select ringside.detach('events'), ringside.detach('users')`)
	left := f.text(`select count(*)::text from pg_constraint where conname like 'ringside%'
and connamespace <> 'ringside'::regnamespace`) +
		f.text(`select count(*)::text from pg_trigger where tgfoid = 'ringside.guard'::regproc`)
	if left != "00" {
		t.Errorf("constraints and triggers after detach: %s", left)
	}
}

// The triggers of the endpoint survive a dump, in every partition.
func TestThePairIsRestored(t *testing.T) {
	t.Parallel()
	server := rig.Postgres(t)
	f := newDeferred(t)
	f.exec(`select ringside.report_table('events', 'id', '{day,tenant}'); insert into events values ('a', 11)`)
	restored := server.OwnedDatabase(t, realpg.OwnedOptions{})
	dump := pipe(t, server, nil, "pg_dump", "--no-owner", "--no-acl", "--exclude-table-data=ringside.owner", f.DSN)
	pipe(t, server, dump, "psql", "-X", "-v", "ON_ERROR_STOP=1", restored.DSN)
	after := fixture{t: t, sql: rig.Connect(t, restored.DSN)}
	got := after.text(`select concat_ws(' ', (select count(*) from events), ringside.has_report('events', 'id'),
	(select count(*) from ringside.sharded_table where guarded), (select count(*) from ringside.undeferred()))`)
	if got != "1 t 2 0" {
		t.Errorf("rows, reported, guarded tables and those without the pair: %s", got)
	}
}
