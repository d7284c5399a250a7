package sql

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A migration that drops or renames sharded and reference tables needs no operator, and each next statement finds the
// records changed. The statements alternate between two sidecars.
func TestRecordsFollowMigrations(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, sidecars: 2, sharded: map[string]string{"carts": "id", "drafts": "id", "logs": "id"}, schema: `
		create table carts (id int primary key); create table drafts (id int primary key);
		create table logs (id int primary key) partition by range (id);
		create table logs_a partition of logs for values from (0) to (100);
		create table colors (id int primary key); create table sizes (id int primary key)`})
	rig.Soak(t)
	s := c.First()
	s.MustRun("table", "reference", "colors", "sizes", "--wait")
	s.MustRun("table", "cache", "carts", "sizes", "--wait")
	apps := []*client{connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))}
	home, other := connect(t, c.direct(0, "app")), connect(t, c.direct(1, "app"))
	migrate := func(statements ...string) {
		t.Helper()
		for i, sql := range statements {
			apps[i%2].exec(sql)
		}
	}
	listed := func(want map[string]string) {
		t.Helper()
		got := map[string]string{}
		for line := range strings.Lines(s.MustRun("table", "list", "--wait")) {
			if words := strings.Fields(line); len(words) > 1 {
				got[strings.TrimPrefix(words[0], "public.")] = strings.Join(words[1:], " ")
			}
		}
		for name, prefix := range want {
			if !strings.HasPrefix(got[name], prefix) || prefix == "" && got[name] != "" {
				t.Errorf("table %s is listed as %q, want %q", name, got[name], prefix)
			}
		}
	}

	migrate("insert into carts values (1), (2), (3), (4), (5), (6), (7), (8)", "alter table carts rename to baskets",
		"insert into baskets values (9), (10)", "alter table colors rename to shades", "insert into shades values (1)")
	listed(map[string]string{"carts": "", "baskets": "sharded id ready", "colors": "", "shades": "reference - ready"})
	other.want("1", "select count(*) from shades")
	if list := s.MustRun("table", "list"); strings.Count(list, " cached") != 2 {
		t.Errorf("the renamed table is no longer cached:\n%s", list)
	}

	t.Log("the migration is taken back")
	migrate("alter table baskets rename to carts; alter table shades rename to colors", "insert into colors values (2)")
	apps[0].want("10", "select count(*) from carts")
	other.want("2", "select count(*) from colors")
	listed(map[string]string{"baskets": "", "carts": "sharded id ready", "shades": "", "colors": "reference - ready"})

	t.Log("a new table of an old name is a home table")
	migrate("drop table carts, sizes", "create table carts (n int); create table sizes (n int)",
		"insert into carts values (1), (2), (3), (4), (5), (6), (7), (8)", "insert into sizes values (1)")
	home.want("8|1", "select count(*), (select count(*) from sizes) from carts")
	other.want("0|0", "select count(*), (select count(*) from sizes) from carts")
	listed(map[string]string{"carts": "home", "sizes": "home"})

	t.Log("a sharded table becomes a partition")
	migrate("insert into drafts values (101), (102), (103), (104)",
		"alter table logs attach partition drafts for values from (100) to (200)", "drop table colors")
	apps[1].want("4", "select count(*) from logs")
	listed(map[string]string{"drafts": "", "colors": ""})
	s.MustRun("table", "detach", "colors", "--wait") // as a script for an earlier release would

	s.MustRun("shard", "weight", "s2", "0")
	s.MustRun("move", "start", "--wait")
	s.MustRun("shard", "remove", "s2")
	migrate("alter table logs add note text")
	home.want("4", "select count(*) from logs")
}
