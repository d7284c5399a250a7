package schemacopy

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// run returns the first value that the last of some statements gives.
func run(t *testing.T, dsn, sql string) string {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	results, err := conn.PgConn().Exec(t.Context(), sql).ReadAll()
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	if rows := results[len(results)-1].Rows; len(rows) > 0 {
		return string(rows[0][0])
	}
	return ""
}

// I2 and I3, and that --copy-as is the cure which the error says it is.
func TestACopyIsWholeOrNothingAndMayBeRepeated(t *testing.T) {
	server := rig.Postgres(t)
	t.Setenv("PATH", filepath.Dir(server.Program(t, "pg_dump")))
	run(t, server.AdminDSN(), `create role plain login`)
	at := func(role, database string) string {
		return fmt.Sprintf("host=127.0.0.1 port=%d user=%s dbname=%s", server.Port(), role, database)
	}
	for _, name := range []string{"home", "fresh"} {
		run(t, server.AdminDSN(), `create database `+name+` owner plain`)
	}
	run(t, at("plain", "home"), `create schema ringside; create table ringside.view as select 's1'::text as shard;
create table notes (id int primary key, body text default E'a\\b'); insert into notes values (1);
create publication mine for table notes; alter database home set search_path = public, "My schema"`)
	run(t, at("ringside", "home"), `create function of_another_role() returns int return 1`)
	r := Request{Home: "s1", From: at("plain", "home"), To: at("plain", "fresh")}
	want := func(copied bool, says string) {
		t.Helper()
		if got, err := Copy(t.Context(), r); got != copied || !strings.Contains(fmt.Sprint(err), says) {
			t.Fatalf("got %v and %v, want %v and %q", got, err, copied, says)
		}
	}
	want(false, "--copy-as")
	r.Role = "ringside"
	want(true, "<nil>")
	want(false, "<nil>")
	got := run(t, r.To, `insert into notes values (1); select concat_ws('|', body, current_setting('search_path'),
	(select count(*) from pg_publication), (select count(*) from ringside.view)) from notes`)
	if want := `a\b|public, "My schema"|0|0`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	run(t, r.From, `alter table notes add column at date`)
	want(false, "has an earlier copy")
	r.Home = "s2"
	want(false, "--copy-from")
}
