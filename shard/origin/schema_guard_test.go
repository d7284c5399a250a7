package origin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// guest is a shard whose role is no superuser.
type guest struct {
	*fixture
	realpg.Owned
}

func newGuest(t testing.TB, server *realpg.Server, tables ...string) guest {
	t.Helper()
	db := server.OwnedDatabase(t, realpg.OwnedOptions{})
	return guest{fixtureAt(t, db.DSN, Config{}, tables...), db}
}

// shardBy does what the mover's ShardTable does, with locks.
func (f *fixture) shardBy(table, column string) {
	f.t.Helper()
	f.exec(`create index ` + f.text(`select ringside.index_definition($1::text::regclass, $2)`, table, column))
	f.exec(`select ringside.guard_table($1::text::regclass, $2)`, table, column)
}

// wantNoted runs sql in a session, and compares the notes that it leaves, as table and key.
func (f *fixture) wantNoted(conn *pgx.Conn, sql, want string) {
	f.t.Helper()
	if _, err := conn.Exec(f.t.Context(), sql); err != nil {
		f.t.Fatalf("%s: %v", sql, err)
	}
	got := f.text(`with noted as (delete from ringside.change returning *)
select coalesce(string_agg(tbl::text || key::text, ' ' order by key::text collate "C"), '') from noted`)
	if got != want {
		f.t.Errorf("%s: noted %s, want %s", sql, got, want)
	}
}

func (f *fixture) wantCode(conn *pgx.Conn, sql, want string) {
	f.t.Helper()
	if _, err := conn.Exec(f.t.Context(), sql); code(err) != want || want == "" && err != nil {
		f.t.Errorf("%s: %v, want SQLSTATE %q", sql, err, want)
	}
}

const partitionedEvents = `create table events (tenant text not null, day int, note text, primary key (day, tenant))
	partition by range (day);
create table events_1 partition of events for values from (0) to (10)`

// Guards P4 for tables without the column ringside_vnode.
func TestTheGuardComputesTheVnode(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t), partitionedEvents, `insert into events values ('gone', 1, 'x')`)
	f.shardBy("events", "tenant")
	f.exec(`create table events_2 partition of events for values from (10) to (20);
create table events_3 (junk int, note text, day int not null, tenant text not null); alter table events_3 drop junk;
alter table events attach partition events_3 for values from (20) to (30)`)
	f.part(1, "owned", true, vnodeOf("a"), vnodeOf(""))
	f.part(2, "moved", false, vnodeOf("gone"))
	for _, c := range []struct{ sql, want string }{
		{`insert into events values ('a', 1), ('b', 2), ('', 3)`, `events["1", "a"] events["3", ""]`},
		{`update events set note = 'y' where tenant in ('a', 'b')`, `events["1", "a"]`},
		{`update events set day = 11 where tenant = 'a'`, `events["1", "a"] events["11", "a"]`},
		{`update events set day = 21 where tenant = 'a'`, `events["11", "a"] events["21", "a"]`},
		{`update events_3 set day = 22`, `events["21", "a"] events["22", "a"]`},
		{`update events set tenant = 'a' where tenant = 'b'`, `events["2", "a"]`},
		{`update events set tenant = 'b' where day = 2`, `events["2", "a"]`},
		{`delete from events_3`, `events["22", "a"]`},
		{`set local ringside.mover = on; insert into events values ('a', 5), ('gone', 5)`, ``},
		{fmt.Sprintf(`set local ringside.fenced = %d; insert into events values ('gone', 6), ('a', 6)`,
			vnodeOf("gone")),
			`events["6", "a"]`},
	} {
		f.wantNoted(f.sql, c.sql, c.want)
	}
	for _, sql := range []string{
		`insert into events values ('gone', 12)`, `insert into events_3 (tenant, day) values ('gone', 25)`,
		`delete from events where tenant = 'gone'`, `update events set tenant = 'gone' where day = 2`,
		`update events set tenant = 'c' where tenant = 'gone'`,
	} {
		_, err := f.sql.Exec(t.Context(), sql)
		refusal(t, sql, err, codeNotOwner)
	}

	// Two keys of one vnode, of which one has an override.
	twin := f.text(`select n::text from generate_series(1, 1000000) n where ringside.vnode(n::text) = $1 limit 1`,
		vnodeOf("70000"))
	if twin == "70000" {
		t.Fatal("no smaller number has that vnode")
	}
	f.exec(`insert into ringside.override (shard_key, vnode, state, moved_to) values ('70000', $1, 'moved', 's2')`,
		vnodeOf(twin))
	f.exec(`update ringside.owner set overrides = true where vnode = $1`, vnodeOf(twin))
	f.exec(`insert into events values ($1, 7)`, twin)
	f.wantCode(f.sql, `update events set tenant = '70000' where day = 7`, codeNotOwner)

	f.wantCode(f.sql, `truncate events`, codeFrozen)
	f.wantCode(f.sql, `truncate events_1`, codeFrozen)
	f.exec(`select ringside.guard_table('events', 'tenant')`)
	f.wantCode(f.sql, `truncate events_2`, codeFrozen)
	f.wantNoted(f.sql, `alter table events detach partition events_2;
insert into events_2 values ('a', 11), ('gone', 11);
truncate events_2; alter table events attach partition events_2 for values from (10) to (20)`, ``)
}

// Guards P9 and P4: during a move, no migration fails because of the guard, nor does the next write, which is noted.
// That holds too for a writer whose snapshot is older than the migration.
func TestTheGuardFollowsMigrations(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	f.part(1, "owned", true, vnodeOf("7"))
	f.part(2, "moved", false, vnodeOf("8"))
	old := rig.Connect(t, f.dsn)
	const lost = `-[]` // a note of no table, which ends the move
	for i, c := range []struct {
		migration, key, state string
		stored                bool // the migration is one that a generated column allows
	}{
		{`alter table T rename to renamed; alter table renamed rename to T`, `T["1"]`, "tenant t", true},
		{`alter table T rename tenant to "Org"`, `T["1"]`, "Org t", true},
		{`alter table T rename tenant to to_json; alter table T rename to_json to org`, `T["1"]`, "org t", true},
		{`alter table T rename id to "I D"`, `T["1"]`, "tenant t", true},
		{`alter table T alter id type bigint`, `T["1"]`, "tenant t", true},
		{`alter table T alter tenant type bigint`, `T["1"]`, "tenant t", false},
		{`alter table T alter tenant type text`, `T["1"]`, "tenant t", false},
		{`alter table T drop spare`, `T["1"]`, "tenant t", true},
		{`alter table T drop id, add primary key (spare, tenant)`, `T["2", "7"]`, "tenant t", true},
		{`alter table T add wide bigint not null default 7; alter table T rename tenant to former;
			alter table T rename wide to tenant; alter table T drop former`, `T["1"]`, "tenant t", false},
		{`alter table T alter tenant drop not null; set local ringside.mover = on; insert into T values (9, null)`,
			`T["1"]`, "tenant f", false},
		{`alter table T drop id`, lost, "tenant f", true},
		{`alter table T drop tenant cascade`, lost, "f", true},
	} {
		for _, stored := range []bool{false, true} {
			if stored && !c.stored {
				continue
			}
			table := fmt.Sprintf("t%d_%t", i, stored)
			named := strings.NewReplacer("T", table).Replace
			f.exec(named(`create table T (id int primary key, tenant int not null, spare int, n int);
insert into T values (1, 7, 2, 0)`))
			if stored {
				f.exec(`select ringside.attach($1::text::regclass, 'tenant')`, table)
			} else {
				f.exec(`select ringside.guard_table($1::text::regclass, 'tenant')`, table) // no index tells of a rename
			}
			write := named(`update T set n = n + 1 where n is not null`)
			f.wantNoted(old, write, named(`T["1"]`))
			f.wantNoted(old, `begin isolation level repeatable read; select 1`, ``)
			f.exec(named(c.migration))
			// A rewritten table is empty for an older snapshot, and a new primary key is unknown to it.
			f.wantCode(old, write+`; commit`, "")
			f.exec(`delete from ringside.change`)
			f.wantNoted(old, write, named(c.key))
			state := f.text(`select concat_ws(' ', shard_by, guarded) from ringside.sharded_table
where tbl = $1::text::regclass`, table)
			if state != c.state {
				t.Errorf("%s: the table is %q, want %q", named(c.migration), state, c.state)
			}
			if column, _, there := strings.Cut(c.state, " "); there {
				f.wantCode(old, named(`update T set "`+column+`" = 8 where n is not null`), codeNotOwner)
			}
		}
	}
}

func TestAWriterWithAnOldSnapshotNotesARenamedKey(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t), `create table flags (tenant text, flag boolean, primary key (tenant, flag))`)
	f.exec(`select ringside.guard_table('flags', 'tenant')`)
	f.part(1, "owned", true, vnodeOf("a"))
	old := rig.Connect(t, f.dsn)
	f.wantNoted(old, `begin isolation level repeatable read; select 1`, ``)
	f.exec(`alter table flags rename tenant to org; alter table flags rename flag to "on"`)
	f.wantNoted(old, `insert into flags values ('a', true); commit`, `flags["a", "true"]`)
}

// The mover locks a part and then its vnodes. A writer that held its vnode while it waits for the part would deadlock.
func TestAWriterWithASnapshotLocksInTheMoversOrder(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t), `create table flags (tenant text primary key)`)
	f.shardBy("flags", "tenant")
	f.part(1, "owned", false, vnodeOf("a"))
	mover, writer := rig.Connect(t, f.dsn), rig.Connect(t, f.dsn)
	f.wantCode(mover, `begin; select from ringside.part where id = 1 for update`, "")
	written := make(chan error)
	go func() {
		const write = `begin isolation level repeatable read; insert into flags values ('a'); commit`
		_, err := writer.Exec(t.Context(), write)
		written <- err
	}()
	rig.Await(t, "the writer waits", func() bool {
		return f.text(`select cardinality(pg_blocking_pids($1))::text`, writer.PgConn().PID()) == "1"
	})
	f.wantCode(mover, `select from ringside.owner where move_id = 1 for update nowait`, "")
	f.wantCode(mover, `rollback`, "")
	if err := <-written; err != nil {
		t.Error(err)
	}
}

// Guards P9: a role that puts the guard on a table of its own runs no code as ringside's role, and disturbs no move.
func TestTheGuardCannotBeBorrowed(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.OwnPostgres(t, nil))
	f.exec(`grant usage on schema ringside to ` + f.Other + `; grant create on schema public to ` + f.Other)
	f.part(1, "owned", true, vnodeOf("7"), 7)
	f.exec(`insert into ringside.override (shard_key, vnode, state) values ('k', $1, 'owned')`, vnodeOf("7"))
	f.exec(`update ringside.owner set overrides = true where vnode = $1`, vnodeOf("7"))
	const definers = `select string_agg(proname || ' ' || has_function_privilege($1, oid, 'execute'),
	', ' order by proname) from pg_proc where pronamespace = 'ringside'::regnamespace and prosecdef`
	const want = "admit_unguarded true, at_rest true, await_branches true, await_prepared true, " +
		"begin_definition true, close_barrier true, count_row true, decide true, defer_reports true, " +
		"describe_branch true, end_tokens true, fence_load true, forget_references true, function_stamp true, guard true, " +
		"guard_reference true, guard_truncate true, hold_key_stamps true, hold_references true, hold_view true, " +
		"id_bound true, is_plain true, kept_since true, key_stamps true, lacks_token_trigger true, " +
		"mute_copies true, note_draw true, " +
		"note_owner_changed false, note_reference_row true, note_shard_columns true, note_unique true, " +
		"open_barrier true, owns_key true, pack_row true, pass_barrier true, prepare_commit true, quiet_stamp true, " +
		"refuse_copy true, " +
		"release_barrier true, remember_keys true, report true, report_change true, report_values true, served_since true, " +
		"serves_all true, serves_digest true, serves_epoch true, serves_key true, serves_keys true, " +
		"serves_share true, shard_keys true, stage_references true, staged_rows true, " +
		"staged_statement true, take_references true, unique_call true, was_given true, watch_unique true, " +
		"write_references true"
	if got := f.text(definers, f.Other); got != want {
		t.Errorf("functions that run as ringside's role, and whether any role may call them: %s", got)
	}

	other := rig.Connect(t, f.OtherDSN)
	f.wantCode(other, `create function check_role() returns int language plpgsql immutable as $$ begin
	if current_user <> session_user then raise exception 'runs as %', current_user; end if; return 7; end $$;
create type own as enum ('7');
create function own_text(own) returns text immutable language sql as 'select public.check_role()::text';
create function own_int(own) returns int immutable language sql as 'select public.check_role()';
create function own_json(own) returns json immutable language sql as 'select to_json(public.check_role())';
create cast (own as text) with function own_text as implicit;
create cast (own as int) with function own_int as implicit;
create cast (own as json) with function own_json;
create domain checked as own check (public.check_role() = 7);
create function both_bits(bigint, int) returns bigint language sql as 'select 1::bigint / (public.check_role() - 7)';
create operator & (leftarg = bigint, rightarg = int, function = both_bits);
create temp table pg_class (oid oid); create domain pg_temp.regtype as int check (public.check_role() = 0)`, "")
	for i, c := range []struct{ columns, arguments string }{
		{`id own primary key, ringside_vnode own default '7'`, `'id'`},
		{`id checked primary key`, `'', 'id'`},
		{`id own primary key`, `'', 'to_json'`},
		{`id own primary key, ringside_vnode int generated always as (ringside.vnode(id::text)) stored`, `'to_json'`},
	} {
		for _, kind := range []string{"", "temp"} {
			f.wantCode(other, fmt.Sprintf(`create %s table t%d%[1]s (%[3]s);
create trigger ringside_guard after insert or update or delete on t%[2]d%[1]s
	for each row execute function ringside.guard(%[4]s);
insert into t%[2]d%[1]s (id) values ('7'); update t%[2]d%[1]s set id = id; delete from t%[2]d%[1]s`,
				kind, i, c.columns, c.arguments), "")
			noted := f.text(`with noted as (delete from ringside.change returning 1) select count(*)::text from noted`)
			if (noted == "0") != (kind == "temp") {
				t.Errorf("%s table with %s: %s notes", kind, c.columns, noted)
			}
		}
	}
	if got := f.text(`select count(*)::text from ringside.sharded_table`); got != "4" {
		t.Errorf("%s tables count as sharded, want the 4 permanent ones", got)
	}

	// Nor does the trigger of keyed tables, before and after it has got generated code for the role's arguments.
	f.wantCode(other, `create table keyed (id own, checked checked)`, "")
	for i, columns := range []string{"id,checked", "to_json", `id" || public.check_role() || "`} {
		f.wantCode(other, fmt.Sprintf(`create trigger borrowed%d after insert or update or delete on keyed for each row
	when (ringside.count_row('x')) execute function ringside.report_values('ringside.rows_x', 'b', '', '%s', 'c', 'd')`,
			i, columns), "")
	}
	for range 2 {
		f.wantCode(other, `insert into keyed values ('7', '7'); update keyed set id = null; delete from keyed`, "")
		f.exec(`select ringside.generate()`)
	}

	// Neither a setting nor an index makes the functions for unique values and for migrations run the role's code.
	f.wantCode(other, `create table t4 (id own); insert into t4 values ('7');
create index on t4 (id) where public.check_role() = 7;
create trigger borrowed after update on t4 for each row execute function ringside.note_unique();
select ringside.has_stray_row('public.t4', 'id')`, "")
	f.wantCode(rig.Connect(t, f.OtherDSN), `select ringside.has_stray_row('public.t4', '')`, "")
	for _, forged := range []string{`select public.check_role() = 7`, `to_json`} {
		f.wantCode(other, fmt.Sprintf(`select set_config('ringside.unique', 'note', true),
	set_config('ringside.unique_tests', json_build_object('t4'::regclass::oid || 'UPDATEf', array['%s'])::text, true);
update t4 set id = id`, forged), "")
	}
}

// Guards P9: the owner of a sharded table, and its writers, need no right from the operator.
func TestAnotherRoleKeepsItsTable(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	f.wantCode(rig.Connect(t, f.SuperuserDSN),
		`grant `+f.Other+` to `+f.Owner+`; grant create on schema public to `+f.Other, "")
	other := rig.Connect(t, f.OtherDSN)
	f.wantCode(other, partitionedEvents+`; create table users (id int primary key)`, "")
	f.shardBy("events", "tenant")
	f.wantCode(other, `alter table events alter tenant type varchar(40)`, "")
	f.wantCode(other, `select ringside.attach('users', 'id')`, "")
	f.exec(`revoke usage on schema ringside from ` + f.Other)
	f.part(1, "owned", true, vnodeOf("a"), vnodeOf("1"))
	other = rig.Connect(t, f.OtherDSN)
	f.wantNoted(other, `create table events_2 partition of events for values from (10) to (20);
insert into events values ('a', 11); insert into users values (1)`, `users["1"] events["11", "a"]`)
	for _, sql := range []string{
		`reindex table events`, `reindex table concurrently events_2`, `vacuum (full, analyze) events`,
		`analyze events`, `create table copy (like events including all)`, `drop table events, users`,
	} {
		f.wantCode(other, sql, "")
	}
}
