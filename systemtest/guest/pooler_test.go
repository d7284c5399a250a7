package guest

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

// startBehindPgBouncer starts a cluster of two shards whose dsns, and the catalog's, name transaction poolers.
func startBehindPgBouncer(t *testing.T, withDirectDSN bool) *cluster {
	t.Helper()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text)`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")},
		shards:    2,
	})
	for i, d := range c.databases {
		direct := d.DSN
		d.DSN = realpgbouncer.Start(t, direct, realpgbouncer.Options{PoolSize: 3}).DSN()
		if c.Plan.Shards[i].DSN = d.DSN; withDirectDSN {
			c.Plan.Shards[i].Keys = []string{fmt.Sprintf("direct_dsn: %q", direct)}
		}
	}
	c.Plan.Catalog = c.databases[0].DSN
	c.first().MustStart()
	for id := range 20 {
		c.first().Want("OK", "SET", fmt.Sprint("user:", id), "Ada")
		c.first().Want("Ada", "GET", fmt.Sprint("user:", id))
	}
	return c
}

func TestRowsFollowingAndMovesWorkBehindPgBouncer(t *testing.T) {
	t.Parallel()
	c := startBehindPgBouncer(t, true)
	rig.Soak(t)
	c.awaitFollowing()
	c.first().MustRun("table", "shard", "users", "--by", "id", "--wait")
	c.first().MustRun("move", "start", "--vnodes", "0-65535", "--to", "s2", "--wait")
	if got := c.databases[1].query("select count(*)::text from users"); got != "20" {
		t.Errorf("s2 has %s of 20 rows", got)
	}
	c.awaitFollowing()
	c.first().Want("Ada", "GET", "user:1")
	c.exec("update users set name = 'Grace'")
	c.first().AwaitReply("Grace", "GET", "user:1")
}

func TestBehindPgBouncerWithoutDirectDSNFollowingAndMovesNameTheCure(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startBehindPgBouncer(t, false)
	rig.Eventually(t, func() error {
		if said := c.first().Page("/invalidation"); !strings.Contains(said, "direct_dsn") {
			return fmt.Errorf("/invalidation does not name the cure: %s", said)
		}
		return nil
	})
	refusal := c.first().Run("move", "start", "--vnodes", "0-16383", "--to", "s2")
	if said := fmt.Sprint(refusal); !strings.Contains(said, "direct_dsn") {
		t.Errorf("move start: %s", said)
	}
}
