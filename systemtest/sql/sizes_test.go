package sql

import (
	"fmt"
	"os/exec"
	"regexp"
	"testing"
)

// Guards P10: no statement takes one shard's part of a table for its size.
func TestSizesOfShardedTablesAreRefused(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, defaultLimits: true, config: "verify_rate: 0", schema: `
		create view sizes as select relname, pg_table_size(oid) from pg_class;
		create function size_of(regclass) returns int8 language sql as 'select pg_relation_size($1)'`})
	app := connect(t, c.endpoint())
	away := c.keysOn(1, 1, 1)[0]
	app.exec("insert into notes values (1); insert into users values (" + fmt.Sprint(away) + ")")
	const refused, tables = "error 0A000", " from pg_class c where relname in ('notes', 'users')"
	for _, test := range []struct{ want, sql string }{
		{refused, "select pg_relation_size('users')"},
		{refused, "select pg_catalog.pg_relation_size('public.users'::regclass, 'main')"},
		{refused, `select pg_size_pretty("pg_table_size" /* ( */ ('users'))`},
		{refused, "select pg_indexes_size('users')"},
		{refused, "select * from pg_total_relation_size('users')"},
		{refused, "select pg_relation_size('users_pkey')"},
		{refused, "select pg_relation_size((select reltoastrelid from pg_class where relname = 'users'))"},
		{refused, "select pg_database_size(current_database())"},
		{refused, "select sum(pg_table_size(c.oid))" + tables},
		{refused, "select coalesce(pg_table_size(c.oid), 0)" + tables},
		{refused, "select sum(n) from (select pg_table_size(c.oid) n" + tables + ") s"},
		{refused, "select relname" + tables + " order by pg_table_size(oid)"},
		{refused, "select relname, pg_table_size(oid)" + tables + " order by 2 limit 1"},
		{refused, "select (c.oid).pg_table_size" + tables},
		{refused, "create table stored as select pg_table_size(oid)" + tables},
		{refused, "prepare q as select pg_table_size('users'); execute q"},
		{refused, "do $$ begin raise notice '%', pg_table_size('users'); end $$"},
		{refused, "table sizes"},
		{refused, "select size_of('users')"},
		{refused, fmt.Sprintf("select pg_relation_size('notes') from users where id = %d", away)},
		{refused, fmt.Sprintf("/* ringside: key=%d */ select pg_relation_size('users')", away)},

		{"8192", "select pg_relation_size('notes')"},
		{"8192", fmt.Sprintf("begin; select from users where id = %d for update; select pg_relation_size('notes')", away)},
		{"8192", "select sum(pg_relation_size(oid)) from pg_class where relname = 'notes'"},
		{"t", "select pg_database_size('postgres') > 0"},
		{"NULL", "select pg_relation_size(null)"},
		{"notes|8192\nusers|NULL", "select relname, pg_relation_size(c.oid)" + tables + " order by 1"},
		{"8192", "/* ringside: shard=s2 */ select pg_relation_size('users')"},
		{"0", "/* ringside: shard=s1 */ select size_of('users')"},
	} {
		if got := app.outcome(test.sql); got != test.want {
			t.Errorf("%s: got %q, want %q", test.sql, got, test.want)
		}
		app.exec("rollback")
		app.exec("discard all")
	}
	for range 2 { // the second time it is prepared
		app.want("8192", "select pg_relation_size($1::text::regclass)", "notes")
		if _, err := app.try("select pg_relation_size($1::text::regclass)", "users"); sqlState(err) != "0A000" {
			t.Errorf("with a parameter: got %v, want 0A000", err)
		}
	}
	for command, want := range map[string]string{
		`\dt+`: `(?s)\|notes\|[^\n]*\|16 kB\|.*\|users\|[^\n]*\|heap\|\|`, `\d+`: `\|users\|[^\n]*\|heap\|\|`,
		`\di+`: `\|users_pkey\|[^\n]*\|btree\|\|`, `\d+ users`: `visits\|bigint`, `\l+`: `(?m)^postgres\|.* kB\|`, `\dP+`: ``,
	} {
		out, err := exec.CommandContext(t.Context(), c.postgresTool("psql"), "-XAt", "-c", command, c.endpoint()).Output()
		if err != nil || !regexp.MustCompile(want).Match(out) {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
}
