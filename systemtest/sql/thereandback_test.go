package sql

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// teamSchema has a reference table, a table of teams, and so many tables of theirs. Each of those also refers to the
// one before it. Half of them have random ids, and the others drawn ones.
func teamSchema(tables int) string {
	var sql strings.Builder
	sql.WriteString(`create table tariff (id int primary key);
		create table team (id int primary key, tariff int references tariff);
		create table t0 (id serial primary key, team_id int not null references team, slug text unique);`)
	for i := 1; i < tables; i++ {
		id, parent := "serial", "uuid"
		if i%2 == 1 {
			id, parent = "uuid default gen_random_uuid()", "int"
		}
		fmt.Fprintf(&sql, `create table t%d (id %s primary key, team_id int not null references team,
			parent %s references t%d);`, i, id, parent, i-1)
	}
	return sql.String()
}

// TestTheWayThereAndBackIsShort follows the sharding guide. What its commands print does not grow with the tables.
// The short form adds no shard, and so moves no rows.
func TestTheWayThereAndBackIsShort(t *testing.T) {
	t.Parallel()
	tables, spares := rig.Size(4, 24), rig.Size(0, 1)
	c := startServers(t, plan{spares: spares}, 1)
	first := c.Add().MustStart()
	app := connect(c, c.endpoint())
	app.exec(teamSchema(tables))
	app.exec("insert into team select generate_series(1, 20)")
	app.exec("insert into t1 (team_id) select id from team")
	for range 8 {
		app.exec("select * from t1 where team_id = 7")
	}
	path := "PATH=" + filepath.Dir(c.postgresTool("pg_dump"))
	run := func(command string, mostLines int) string {
		t.Helper()
		t.Log(command)
		words := slices.Concat([]string{first.Binary}, strings.Fields(command), []string{"-c", first.ConfigFile})
		said := rig.Command{Env: []string{path}}.Run(t, words...)
		if said.Code != 0 || strings.Count(said.Stdout, "\n") > mostLines {
			t.Fatalf("%s must succeed, and print at most %d lines: %v", command, mostLines, said)
		}
		return said.Stdout
	}

	advice := strings.Join(strings.Fields(run("doctor", 60)), " ")
	rig.Must(t, containsAll("doctor", advice, "would ask all shards: t0_slug_key. ", "two shards, of 10 statements;"))
	if strings.Contains(advice, "ONLY IF YOU WANT TO SHARD") {
		t.Errorf("doctor offers a second way to shard:\n%s", advice)
	}
	rig.Must(t, containsAll("table apply", run("table apply", 3), fmt.Sprint(tables, " tables are sharded by team_id")))

	if spares > 0 {
		first.MustRun("table", "shard", "users", "--by", "id", "--wait")
		first.MustRun("table", "shard", "orders", "--by", "tenant", "--wait")
		c.admin(1, "drop table users, orders, notes") // the schema is copied into an empty database
		run("shard add s2 "+config.DSN(c.shards[1].DSN()).Bare()+" --copy-schema --wait", 2)
		run("move plan", 24)
		for _, command := range []string{"move start --wait", "shard weight s2 0", "move start --wait", "shard remove s2"} {
			run(command, 1)
		}
	}

	detached := run("table detach --all --wait", 8)
	rig.Must(t, containsAll("table detach", detached, ". keep all rows on shard s1\n", "tables are home tables"))
	if strings.Contains(detached, "copies") {
		t.Errorf("table detach mentions copies, although there is only one shard:\n%s", detached)
	}
	rig.Must(t, containsAll("table detach", run("table detach --all", 1), "every table is a home table"))
	const left = "select count(*) from pg_trigger where tgrelid in ('t1'::regclass, 'tariff'::regclass) and not tgisinternal"
	if triggers, rows := c.admin(0, left), c.admin(0, "select count(*) from t1"); triggers != "0" || rows != "20" {
		t.Errorf("the home shard has %s triggers and %s rows", triggers, rows)
	}
}
