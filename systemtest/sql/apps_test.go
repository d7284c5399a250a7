package sql

import (
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// runApp runs a program of testdata, which checks its own results, against the endpoint.
func runApp(t *testing.T, c *cluster, command ...string) {
	t.Helper()
	env := []string{"DATABASE_URL=" + c.endpoint(), "PYTHONDONTWRITEBYTECODE=1", "PYTHONOPTIMIZE="}
	printed := rig.Command{Env: env}.Run(t, command...).Succeeds().Stdout
	if !strings.HasSuffix(printed, "ok\n") {
		t.Errorf("%q has not come to its end:\n%s", command, printed)
	}
}

func TestNodePostgres(t *testing.T) {
	rig.Soak(t)
	dir := rig.NodeProject(t, "testdata/node")
	runApp(t, oneShard(t), "node", filepath.Join(dir, "pg.mjs"))
}

// Django has a cluster of its own, because CREATE INDEX CONCURRENTLY waits for the snapshots of all other tests.
func TestDjango(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	python := rig.Interpreter(t, "python3", "-c", "import django, psycopg2")
	runApp(t, start(t, plan{}), python, "testdata/django/main.py")
}

// countBooks makes a shard count the books that it is given, since the application drops their table in the end.
const countBooks = `
create table books_seen (id bigint);
create function see_book() returns trigger language plpgsql as $$
	begin /* ringside: each shard */ insert into books_seen values (new.id); return null; end $$;
create trigger see_book after insert on shop_book for each row execute function see_book()`

// The same application runs on two shards. Authors are a reference table, because their names are unique.
func TestDjangoOnTwoShards(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	python := rig.Interpreter(t, "python3", "-c", "import django, psycopg2")
	c := start(t, plan{shards: 2, settings: map[string]string{"max_prepared_transactions": "20"}})
	runApp(t, c, python, "testdata/django/migrate.py")
	var shards []*client
	for shard := range c.shards {
		shards = append(shards, connect(t, c.direct(shard, "app")))
		shards[shard].exec(countBooks)
	}
	for _, table := range []string{
		"django_content_type", "auth_permission", "auth_group", "auth_group_permissions", "shop_author",
	} {
		c.First().MustRun("table", "reference", table, "--wait")
	}
	for _, table := range [][2]string{
		{"auth_user", "id"}, {"auth_user_groups", "user_id"}, {"auth_user_user_permissions", "user_id"},
		{"shop_book", "id"},
	} {
		c.First().MustRun("table", "shard", table[0], "--by", table[1], "--wait")
	}
	runApp(t, c, python, "testdata/django/main.py")
	for _, shard := range shards {
		shard.want("t", "select count(*) between 50 and 200 from books_seen")
	}
}
