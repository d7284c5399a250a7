package guest

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/realpgbouncer"
)

// startBehindPgBouncer starts a cluster of two shards whose dsns, and the catalog's, name transaction poolers.
func startBehindPgBouncer(t *testing.T, withDirectDSN bool) *cluster {
	t.Helper()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text)`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")},
		shards:    2,
	})
	for _, d := range c.databases {
		direct := d.DSN
		d.DSN = realpgbouncer.Start(t, direct, realpgbouncer.Options{PoolSize: 3}).DSN()
		if d.listed = fmt.Sprintf("dsn: %q", d.DSN); withDirectDSN {
			d.listed += fmt.Sprintf(", direct_dsn: %q", direct)
		}
	}
	c.first().start()
	for id := range 20 {
		c.first().want("OK", "SET", fmt.Sprint("user:", id), "Ada")
		c.first().want("Ada", "GET", fmt.Sprint("user:", id))
	}
	return c
}

func TestRowsFollowingAndMovesWorkBehindPgBouncer(t *testing.T) {
	t.Parallel()
	c := startBehindPgBouncer(t, true)
	c.awaitFollowing()
	c.first().mustRun("table", "shard", "users", "--by", "id", "--wait")
	c.first().mustRun("move", "start", "--vnodes", "0-65535", "--to", "s2", "--wait")
	if got := c.databases[1].query("select count(*)::text from users"); got != "20" {
		t.Errorf("s2 has %s of 20 rows", got)
	}
	c.awaitFollowing()
	c.first().want("Ada", "GET", "user:1")
	c.exec("update users set name = 'Grace'")
	c.first().await("Grace", "GET", "user:1")
}

func TestBehindPgBouncerWithoutDirectDSNFollowingAndMovesNameTheCure(t *testing.T) {
	t.Parallel()
	c := startBehindPgBouncer(t, false)
	c.eventually(func() error {
		if said := c.first().get("/invalidation"); !strings.Contains(said, "direct_dsn") {
			return fmt.Errorf("/invalidation does not name the cure: %s", said)
		}
		return nil
	})
	refusal := c.first().run("move", "start", "--vnodes", "0-16383", "--to", "s2")
	if said := fmt.Sprint(refusal); !strings.Contains(said, "direct_dsn") {
		t.Errorf("move start: %s", said)
	}
}
