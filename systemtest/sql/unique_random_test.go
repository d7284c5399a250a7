package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards that random ids cost no probe, and that a user's function with a generator's name keeps its probe (P10).
func TestRandomIDsNeedNoProbe(t *testing.T) {
	t.Parallel()
	random := []string{
		"uuid default uuid_generate_v4()", "varchar(36) default public.gen_random_uuid()",
		"text default encode(gen_random_bytes(16), 'hex')",
	}
	p := plan{sharded: map[string]string{"own": "k"}, schema: `create extension "uuid-ossp"; create extension pgcrypto;
		create function public.uuidv7() returns uuid return uuid_nil();
		create table own (id uuid default public.uuidv7() primary key, k int8 not null);`}
	for i, column := range random {
		p.schema += fmt.Sprintf("create table t%d (id %s primary key, k int8 not null);", i, column)
		p.sharded[fmt.Sprint("t", i)] = "k"
	}
	c := startTapped(t, p)
	app := c.connect(t)
	// A probe inserts the row on the other shards, and takes that back.
	probed := func(table string) bool {
		return c.admin(2, fmt.Sprintf("select pg_relation_size('%s') > 0", table)) == "t"
	}
	for i, column := range random {
		table := fmt.Sprint("t", i)
		app.run("insert into " + table + " (k) values ($b)")
		app.asks("s2", "", "insert into "+table+" (k) values ($b), ($b)")
		_, err := app.PgConn().CopyFrom(t.Context(), strings.NewReader(c.ids.Replace("$b\n")), "copy "+table+" (k) from stdin")
		rig.Must(t, err)
		if probed(table) {
			t.Errorf("%s is probed", column)
		}
		id := app.run("select id from " + table + " limit 1")
		app.wantError("23505", c.ids.Replace("insert into "+table+" values ($1, $a)"), id)
	}
	app.run("insert into own (k) values ($b)")
	if !probed("own") {
		t.Error("a user's uuidv7 is not probed")
	}
	app.wantError("23505", c.ids.Replace("insert into own (k) values ($a)"))
}
