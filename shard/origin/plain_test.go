package origin

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P3 and P4: a session that has planned the check of a table learns of each DDL that makes a write less plain.
func TestWhichWritesArePlain(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	f.exec(`grant usage on schema ringside to ` + f.Other + `;
create function react() returns trigger language plpgsql as 'begin return new; end';
create function own(int) returns int immutable language sql as 'select $1';
create operator ! (rightarg = int, function = own);
create domain amount as int; create type mood as enum ('calm'); create type pair as (a int);
create table parents (id int primary key); create table base (n int)`)
	client := endpointSession(t, f.OtherDSN)
	const insert, remove, update, all = 4, 8, 16, 28
	const trigger = `create trigger x %s on @ for each row execute function react()`
	const refers = `create table @_child (tenant bigint, id int, foreign key (tenant, id) references @ %s)`
	const report = `ringside_report_0123456789abcdef`
	for i, c := range []struct {
		ddl    string
		events int
		plain  bool
	}{
		{`analyze @; alter table @ add extra text default 'x' check (extra <> ''), add m mood, add ms mood[]`, all, true},
		{`alter table @ add foreign key (n) references parents on delete cascade deferrable`, all, true},
		{`alter table @ add unique (n) deferrable; create index on @ (abs(n))`, all, true},
		{`alter table @ add serial serial, add twice int generated always as (n * 2) stored`, all, true},
		{fmt.Sprintf(refers, ``), all, true},
		{fmt.Sprintf(refers, `on delete cascade`), insert | update, true},
		{fmt.Sprintf(refers, `on delete cascade`), remove, false},
		{fmt.Sprintf(refers, `on delete set null`), remove, false},
		{fmt.Sprintf(refers, `on update cascade`), update, true},
		{`alter table @ add unique (n); create table @_child (n int references @ (n) on update cascade)`, update, false},
		{fmt.Sprintf(trigger, `before insert`), update | remove, true},
		{fmt.Sprintf(trigger, `before insert`), insert, false},
		{fmt.Sprintf(trigger, `after update`), update, false},
		{fmt.Sprintf(trigger, `after update`) + `; alter table @ disable trigger x`, update, true},
		{`create trigger x after delete on @ execute function react()`, remove, false},
		{`create constraint trigger x after insert on @ initially deferred for each row execute function react()`, insert, false},
		{`create rule x as on insert to @ do also notify x`, insert, false},
		{`alter table @ enable row level security`, insert, false},
		{`create table @_child () inherits (@)`, update, false},
		{`alter table @ inherit base`, update, false},
		{`create table @_all (like @) partition by range (id); alter table @_all attach partition @ default`, update, false},
		{`alter table @ alter n set default own(1)`, insert, false},
		{`alter table @ add check (own(n) > 0)`, update, false},
		{`alter table @ add check (! n > 0)`, update, false},
		{`alter table @ add g int generated always as (own(n)) stored`, update, false},
		{`create index on @ (own(n))`, update, false},
		{`alter table @ alter n type amount`, update, false},
		{`alter table @ add amounts amount[]`, update, false},
		{`alter table @ add p pair`, update, false},
		{`alter table @ alter tenant type text`, update, false},
		{`alter table @ drop unused`, insert, false},
		{`alter table @ rename tenant to former; alter table @ rename n to tenant`, insert, false},
		{`select ringside.detach('@'); select ringside.guard_table('@', 'id')`, update, false},
		{`alter table @ disable trigger ` + report, update, false},
		{`alter table @ enable trigger ` + report, update, false},
		{`drop trigger ` + report + ` on @`, update, false},
		{`alter table @ rename to @_old; create table @ (like @_old including all)`, update, false},
		{`alter table @ rename to @_old; create view @ as select * from @_old`, update, false},
	} {
		table := fmt.Sprint("t", i)
		f.exec(onTable(`create table @ (unused int, tenant bigint, id int, n int, primary key (tenant, id));
select ringside.guard_table('@', 'tenant'), ringside.report_table('@', '0123456789abcdef', '{id}')`, table))
		check := fmt.Sprintf(`select ringside.is_plain_once('public.%s', '{"schema": "public", "events": %d,
"kept": ["tenant", "id"], "reporters": ["0123456789abcdef"], "shard_by": "tenant",
"columns": [{"name": "tenant", "place": 2, "type": 20, "modifier": -1}]}')`, table, c.events)
		isPlain := func() (plain bool) {
			rig.Must(t, client.QueryRow(t.Context(), check).Scan(&plain))
			return plain
		}
		if !isPlain() {
			t.Fatalf("%s is not plain at first", table)
		}
		f.exec(onTable(c.ddl, table))
		if got := isPlain(); got != c.plain {
			t.Errorf("events %d after %s: plain is %t", c.events, c.ddl, got)
		}
	}
}

func onTable(sql, table string) string { return strings.ReplaceAll(sql, "@", table) }

// An old snapshot hides DDL, so a plan that is made under one must not keep a verdict.
func TestNoWriteIsPlainUnderASnapshot(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	f.exec(`create table items (id int primary key)`)
	conn := endpointSession(t, f.DSN)
	for _, level := range isolationLevels {
		f.wantCode(conn, `begin isolation level `+level, "")
		var plain *bool
		rig.Must(t, conn.QueryRow(t.Context(), `select ringside.is_plain('items', '{"schema": "public", "events": 4}')`).
			Scan(&plain))
		if decided := plain != nil; decided != (level == "read committed") {
			t.Errorf("%s: decided is %t", level, decided)
		}
		f.wantCode(conn, `rollback`, "")
	}
}

// Guards P4: a write that has skipped the guard commits only while the guard would have had nothing to note.
func TestTheAdmissionOfUnguardedWrites(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	f.exec(`grant usage on schema ringside to ` + f.Other)
	client := endpointSession(t, f.OtherDSN)
	for _, c := range []struct {
		state         string
		capture       bool
		sure, unknown string // the SQLSTATE if the guard is known to have been off, and if it is not known
	}{
		{"owned", false, "", ""},
		{"owned", true, "RS003", "RS105"},
		{"frozen", true, "RS003", "RS003"},
		{"closed", true, "RS004", "RS004"},
		{"moved", false, "RS002", "RS002"},
	} {
		f.part(1, c.state, c.capture, int(vnodeOf("7")))
		const admit = `select ringside.admit_unguarded(ringside.vnode('7'), '7', %t)`
		f.wantCode(client, fmt.Sprintf(admit, true), c.sure)
		f.wantCode(client, fmt.Sprintf(admit, false), c.unknown)
	}
}
