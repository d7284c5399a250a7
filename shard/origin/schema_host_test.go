package origin

import (
	"bytes"
	_ "embed" // the released schema
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

//go:embed testdata/schema10.sql
var releasedSchema string

// released is a shard as the release has left it, with an attached table.
func released(t *testing.T, db realpg.Owned) *fixture {
	f := &fixture{t: t, dsn: db.DSN, sql: rig.Connect(t, db.DSN)}
	f.exec(releasedSchema + usersTable + `;
insert into ringside.view (shard, epoch, phase) values ('s1', 7, 3);
insert into ringside.owner (vnode, state, epoch) select n, 'owned', 7 from generate_series(0, 65535) n;
select ringside.attach('users', 'id'); insert into users values (1, 'a'), (2, 'b')`)
	f.Fleet = newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: db.DSN, MaxConnections: 4})
	return f
}

// Guards P6: the upgrade waits for no backup, writer or move, and what they have begun goes on.
func TestTheUpgradeOfAReleasedShardInUse(t *testing.T) {
	t.Parallel()
	f := released(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}))
	f.part(1, "owned", true, vnodeOf("1"))
	f.part(2, "moved", false, vnodeOf("2"))
	object := f.text(`select lo::text from ringside.forwarding`)
	busy := rig.Connect(t, f.dsn)
	f.wantCode(busy, `begin; select ringside.forward(); update users set name = 'c' where id = 1;
lock table `+f.text(`select string_agg('ringside.' || tablename, ', ') from pg_tables where schemaname = 'ringside'`)+
		` in row exclusive mode`, "")
	if err := f.Install(t.Context(), "s1", at, nil, nil); err != nil {
		t.Fatal(err)
	}
	f.wantNoted(busy, `update users set id = 3 where id = 1; commit`, `users["1"] users["1"]`)
	f.wantCode(busy, `delete from users where id = 2`, codeNotOwner)
	for sql, want := range map[string]string{
		`select max(version)::text from ringside.schema_version`:        fmt.Sprint(schemaVersion),
		`select ringside.forwarding_object()::text`:                     object,
		`select s::text from ringside.sharded_table s`:                  "(users,id,t,t,t)",
		fmt.Sprintf(`select ringside.forwarded(%d, '2')`, vnodeOf("2")): "s2",
	} {
		if got := f.text(sql); got != want {
			t.Errorf("%s: %s, want %s", sql, got, want)
		}
	}
}

// A role that has only been granted the tables of an older schema would lack the functions that keep reads whole.
func TestARoleThatMayNotUpgradeIsRefused(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	f := released(t, db)
	f.exec(`grant usage on schema ringside to public; grant all on all tables in schema ringside, public to public`)
	fleet := newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: db.OtherDSN, MaxConnections: 4})
	err := fleet.Install(t.Context(), "s1", at, nil, nil)
	if err == nil || !strings.Contains(err.Error(), "as the role that owns the schema ringside") {
		t.Errorf("the installation gives %v, want the advice to start as the owner", err)
	}
}

// pipe runs a program of the server, and returns what it prints. Any complaint fails the test.
func pipe(t *testing.T, server *realpg.Server, input []byte, program string, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), server.Program(t, program), args...)
	var complaints bytes.Buffer
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &complaints
	out, err := cmd.Output()
	if err != nil || complaints.Len() > 0 {
		t.Fatalf("%s %q: %v\n%s", program, args, err, &complaints)
	}
	return out
}

// Guards P9: a backup role dumps a shard, and the owner of a new database restores it, in each of the usual ways.
func TestDumpAndRestore(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.Postgres(t)
	f := newGuest(t, server, usersTable, partitionedEvents, `alter table events drop note`,
		`insert into users values (1, 'a'); insert into events values ('a', 1), ('b', 2)`)
	f.exec(`select ringside.attach('users', 'id')`)
	f.shardBy("events", "tenant")
	f.exec(`alter table events rename tenant to org`)
	f.exec(`delete from ringside.owner where vnode <> all($1)`,
		[]int{vnodeOf("1"), vnodeOf("a"), vnodeOf("b"), vnodeOf("c")})
	f.wantCode(rig.Connect(t, f.SuperuserDSN), `grant pg_read_all_data to `+f.Other, "")
	for name, dumps := range map[string][][]string{
		"whole":             {nil},
		"schema, then data": {{"--schema-only"}, {"--data-only"}},
		"named schemas":     {{"-n", "ringside"}, {"-n", "public", "--clean", "--if-exists"}},
	} {
		t.Run(name, func(t *testing.T) {
			db := server.OwnedDatabase(t, realpg.OwnedOptions{})
			g := &fixture{t: t, dsn: db.DSN, sql: rig.Connect(t, db.DSN)}
			g.wantCode(rig.Connect(t, db.SuperuserDSN), `alter schema public owner to `+db.Owner, "")
			for _, options := range dumps {
				dump := pipe(t, server, nil, "pg_dump",
					slices.Concat(options, []string{"--no-owner", "-x", f.OtherDSN})...)
				pipe(t, server, dump, "psql", "-Xq", "-v", "ON_ERROR_STOP=1", db.DSN)
			}
			got := g.text(`select string_agg(concat_ws(' ', tbl, shard_by, stored, guarded, indexed),
	', ' order by tbl::text) || ', rows: ' || (select count(*) from events, users) from ringside.sharded_table`)
			if want := "events org f t t, users id t t t, rows: 2"; got != want {
				t.Errorf("restored: %s, want %s", got, want)
			}
			g.part(1, "owned", true, vnodeOf("a"))
			g.wantNoted(g.sql, `insert into events values ('a', 3), ('c', 3)`, `events["3", "a"]`)
			g.wantCode(g.sql, `insert into events values ('d', 3)`, codeNotOwner)

			// After a sidecar's start the restored shard can be dumped in turn.
			fleet := newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: db.DSN, MaxConnections: 4})
			if err := fleet.Install(t.Context(), "s1", at, nil, nil); err != nil {
				t.Fatal(err)
			}
			g.wantCode(rig.Connect(t, db.SuperuserDSN), `grant pg_read_all_data to `+db.Other, "")
			pipe(t, server, nil, "pg_dump", db.OtherDSN)
		})
	}
}

// Guards P9: a missing large object is made anew, and one of the application that has got its number is left alone.
func TestTheForwardingObjectIsMadeAnew(t *testing.T) {
	t.Parallel()
	f := newGuest(t, rig.Postgres(t))
	object := f.text(`select lo::text from ringside.forwarding`)
	f.exec(`select lo_unlink(` + object + `); select lo_from_bytea(` + object + `, 'a photo')`)
	if got := f.text(`select ringside.forwarded(7, 'k')`); got != "" {
		t.Errorf("without the object vnode 7 moves to %q", got)
	}
	f.part(1, "owned", true, 7)
	got := f.text(`select ringside.forwarded(7, 'k') || ', ' || encode(lo_get(` + object + `), 'escape')`)
	if got != "s2, a photo" {
		t.Errorf("got %q", got)
	}
}

// Guards P9: the tables that a role named ringside creates stay where they were, or the operator is told.
func TestARoleNamedRingsideKeepsItsSearchPath(t *testing.T) {
	t.Parallel()
	server := rig.OwnPostgres(t, nil)
	cases := []struct{ before, lands, warning, dsn string }{
		{before: `select`, lands: "public"},
		{before: `create schema app; alter role ringside in database DB set search_path = app`, lands: "app"},
		{before: `alter database DB set search_path = "$user", public`, lands: "ringside",
			warning: "set search_path = public"},
		{before: `create schema ringside; create table ringside.old ()`, lands: "ringside",
			warning: "application (invoices, old)"},
		{before: `create publication everything for all tables`, lands: "public", warning: "publication everything"},
	}
	for i, c := range cases {
		cases[i].dsn = server.Database(t)
		f := &fixture{t: t, sql: rig.Connect(t, cases[i].dsn)}
		f.exec(strings.ReplaceAll(c.before, "DB", f.text(`select current_database()`)))
	}
	(&fixture{t: t, sql: rig.Connect(t, server.AdminDSN())}).exec(`alter role ringside nosuperuser`)
	for _, c := range cases {
		if err := newFleet(t, Config{}, ShardConfig{Name: "s1", DSN: c.dsn, MaxConnections: 4}).
			Install(t.Context(), "s1", at, nil, []uint16{1}); err != nil {
			t.Fatal(err)
		}
		f := &fixture{t: t, sql: rig.Connect(t, c.dsn)}
		f.exec(`create table invoices ()`)
		if got := f.text(`select schemaname::text from pg_tables where tablename = 'invoices'`); got != c.lands {
			t.Errorf("%s: a new table lands in %s, want %s", c.before, got, c.lands)
		}
		list, err := Warnings(t.Context(), f.sql)
		list = slices.DeleteFunc(list, func(w string) bool { return strings.HasPrefix(w, "PostgreSQL 14") })
		all := strings.Join(list, "\n")
		if err != nil || !strings.Contains(all, c.warning) || c.warning == "" && all != "" {
			t.Errorf("%s: warnings %q, %v, want %q", c.before, list, err, c.warning)
		}
		// A publication of all tables makes updates of a table without a replica identity fail.
		if got := f.text(`select string_agg(tablename, ' ') from pg_tables where schemaname = 'ringside'
	and not hasindexes and tablename not in ('old', 'invoices')`); got != "<null>" {
			t.Errorf("without a primary key: %s", got)
		}
	}
}

func TestVersionsOfTheServer(t *testing.T) {
	for version, want := range map[int]string{
		130020: "shard s1 runs PostgreSQL 13, and ringside needs 14 or newer",
		140000: "PostgreSQL 14 serves rows, but",
		150000: "",
		180001: "",
	} {
		got := strings.Join(host{version: version}.warnings(), "")
		err := CheckVersion("s1", version)
		if old, ok := errors.AsType[*VersionError](err); ok {
			got = old.Error()
		}
		if !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%d: %q, %v, want %q", version, got, err, want)
		}
	}
}
