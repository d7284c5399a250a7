package schemacopy

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		change func(*target)
		want   string // empty: nothing speaks against it
	}{
		{func(*target) {}, ""},
		{func(to *target) { to.Objects = []string{"table public.a"} }, "not empty (table public.a): name an empty one"},
		{func(to *target) { to.Objects, to.Mark = []string{"table public.a"}, "old" }, "has an earlier copy"},
		{func(to *target) { to.Locale = "encoding 'LATIN1'" },
			"create database app owner boss template template0 encoding 'UTF8'"},
		{func(to *target) { to.Roles = []string{"app"} }, "lacks roles that the schema names (reader)"},
		{func(to *target) { to.Extensions = nil }, "lacks extensions (citext)"},
		{func(to *target) { to.SidecarRole, to.SidecarRights = "new", []string{"new"} }, "grant app to new"},
	} {
		from := home{Shard: "s1", Locale: "encoding 'UTF8'", Roles: []string{"app", "reader"},
			Extensions: []string{"citext"}, Installer: "app"}
		to := target{Database: "app", Owner: "boss", Locale: from.Locale, Roles: from.Roles, Extensions: from.Extensions,
			SidecarRole: "app", SidecarRights: []string{"app"}}
		c.change(&to)
		if err := judge(from, to); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestJudgeProgram(t *testing.T) {
	for _, c := range []struct {
		version string
		err     error
		want    string
	}{
		{"pg_dump (PostgreSQL) 16.2 (Debian 16.2-1)", nil, "<nil>"},
		{"pg_dump (PostgreSQL) 18beta1", nil, "<nil>"},
		{"pg_dump (PostgreSQL) 15.18", nil, "of version 15, and cannot read a newer server: install"},
		{"", exec.ErrNotFound, "postgresql-client-16"},
	} {
		if err := judgeProgram(c.version, c.err, 16); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q: got %v, want %q", c.version, err, c.want)
		}
	}
}

func TestOnlyStatementsOfTheDumpItselfAreRemoved(t *testing.T) {
	const body = "CREATE FUNCTION f() AS $$\n\\restrict mine\nSET transaction_timeout = 0;\nCREATE SCHEMA a;\n$$;\n"
	const dump = "\\restrict K1\n\nSET transaction_timeout = 0;\n--\n\nCREATE SCHEMA a;\n\n--\n\nCREATE SCHEMA b;\n" +
		"-- Name: EXTENSION citext; Type: COMMENT; Schema: -; Owner: \n--\n\nCOMMENT ON EXTENSION citext IS 'it''s';\n" +
		body + "\\unrestrict K1\n"
	if got, want := adapt(withoutPsql(dump), []string{"a"}), "\n--\n\n--\n\nCREATE SCHEMA b;\n"+body; got != want {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestLogin(t *testing.T) {
	for dsn, want := range map[string]string{
		"postgres://app@h/shop":                   "postgres://app@h/shop?dbname=shop&user=o%27%20b",
		"postgresql://h?user=app&sslmode=disable": "postgresql://h?sslmode=disable&dbname=app&user=o%27%20b",
		"host=h user=app dbname=shop":             `host=h user=app dbname=shop dbname='shop' user='o\' b'`,
	} {
		t.Setenv("PGDATABASE", "")
		login, role, err := Request{Role: "o' b"}.login(dsn)
		if login != want || role != "app" || err != nil {
			t.Errorf("%s: got %s, %s, %v", dsn, login, role, err)
		}
		if _, role, err = (Request{}).login(login); role != "o' b" || err != nil {
			t.Errorf("%s: the driver reads the role %q, %v", login, role, err)
		}
	}
}
