package origin

import (
	"fmt"
	"testing"
)

// Guards P4: rows that the guard has skipped are committed only where it would have let them pass without a note.
func TestABulkLoadIsCheckedAtCommit(t *testing.T) {
	t.Parallel()
	t.Run("by the index", func(t *testing.T) { checkBulkLoads(t, `select`) })
	t.Run("by a scan", func(t *testing.T) { checkBulkLoads(t, `drop index events_ringside_idx`) })
}

// Guards P4: the application's code may fire the load's check between two rows of one statement.
func TestTheGuardResumesWhenALoadEndsWithinAStatement(t *testing.T) {
	t.Parallel()
	f := newDeferred(t)
	f.exec(`create function check_now(id text) returns text language plpgsql as $$
		begin
			if id = 'a' then
				set constraints all immediate;
			end if;
			return id;
		end $$`)
	f.exec(`update ringside.owner set state = 'moved' where vnode = $1`, vnodeOf("a"))
	client := endpointSession(t, f.dsn)
	f.wantCode(client, `begin`, "")
	var skips bool
	if err := client.QueryRow(t.Context(), BeginLoadSQL, "users").Scan(&skips); err != nil || !skips {
		t.Fatalf("the load begins: %v, %v", skips, err)
	}
	f.wantCode(client, `insert into users select check_now(id) from unnest('{b,a}'::text[]) id; commit`, codeNotOwner)
}

func checkBulkLoads(t *testing.T, prepare string) {
	t.Parallel()
	f := newDeferred(t)
	f.exec(prepare)
	client := endpointSession(t, f.dsn)
	vnode := vnodeOf("a")
	begin := func(table string, want bool) {
		t.Helper()
		var skips bool
		if err := client.QueryRow(t.Context(), BeginLoadSQL, table).Scan(&skips); err != nil || skips != want {
			t.Fatalf("the load of %s begins: %v, %v; want %v", table, skips, err, want)
		}
	}
	load := func(table, sql string) {
		t.Helper()
		f.wantCode(client, `begin; set constraints all immediate`, "")
		begin(table, true)
		f.wantCode(client, sql, "")
	}
	settle := func(state string) {
		f.exec(`update ringside.part set state = 'gone', capture = false`)
		f.exec(`update ringside.owner set state = $2, move_id = null, overrides = false where vnode = $1`, vnode, state)
	}
	for table, row := range map[string]string{"users": "('a')", "events": "('a', 1)", "late.events_2": "('a', 11)"} {
		insert := fmt.Sprintf(`insert into %s values %s`, table, row)
		settle("owned")
		load(table, insert)
		if n := f.text(advisoryLocks, client.PgConn().PID()); n != "0" {
			t.Fatalf("%s: the open load has %s advisory locks", table, n)
		}
		f.part(1, "owned", true, vnode)
		f.wantCode(client, `commit`, codeFrozen)

		f.wantCode(client, `begin`, "")
		begin(table, false)
		f.wantCode(client, `rollback`, "")

		settle("owned")
		load(table, `savepoint s; `+insert+`; savepoint t; set constraints all immediate; rollback to t`)
		settle("moved")
		f.wantCode(client, `commit`, codeNotOwner)
	}

	// The guard goes on for other tables, and once the check has run.
	f.wantCode(client, `begin`, "")
	begin("events", true)
	f.wantCode(client, `insert into users values ('a'); commit`, codeNotOwner)
	load("users", GuardNowSQL)
	f.wantCode(client, `insert into users values ('a')`, codeNotOwner)
	f.wantCode(client, `rollback; begin isolation level repeatable read`, "")
	begin("users", false)
	f.wantCode(client, `rollback`, "")

	// An override decides for its key, and a row that was astray before is not the load's.
	f.exec(`begin; set local ringside.mover = on; insert into events values ('a', 2); commit`)
	load("events", `insert into events values ('b', 1); commit`)
	f.exec(`insert into ringside.override (shard_key, vnode, state) values ('a', $1, 'owned')`, vnode)
	load("events", `insert into events values ('a', 1); commit`)
	settle("owned")
	f.exec(`update ringside.override set state = 'moved'`)
	f.exec(`update ringside.owner set overrides = true where vnode = $1`, vnode)
	load("events", `insert into events values ('a', 3)`)
	f.wantCode(client, `commit`, codeNotOwner)
	if got := f.text(`select (select count(*) from events) || ' ' || (select count(*) from ringside.load)`); got != "3 0" {
		t.Errorf("events and ringside.load have %s rows, want 3 and 0", got)
	}
	f.exec(`drop table events, users`) // the guard's condition names them
}
