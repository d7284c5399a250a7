package sql

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// standbyOf gives a shard, counted from 0, a standby until its failover or the end of the test.
func (c *cluster) standbyOf(shard int, r realpg.Replication) *realpg.Pair {
	c.Helper()
	return c.shards[shard].Pair(c, r)
}

// awaitShardServed returns when each running sidecar reads from a shard, as it does soon after the shard is back.
func (c *cluster) awaitShardServed(shard int) {
	c.Helper()
	for _, s := range c.Running() {
		if s.Postgres == "" { // a row that was never asked for cannot come from the cache
			s.AwaitReply(rig.NilReply, "GET", fmt.Sprintf("order:%d:%d", c.keysOn(shard, 1, 1)[0], rand.Int64()))
			continue
		}
		rig.Eventually(c, func() error {
			conn, err := pgx.Connect(c.Context(), dsn(s.Postgres, "app", "app/"+c.shards[shard].Name))
			if err != nil {
				return err
			}
			pinned := &client{conn, c}
			defer pinned.close()
			_, err = pinned.try("select 1")
			return err
		})
	}
}

func (c *cluster) awaitAllShardsServed() {
	c.Helper()
	for shard := range c.shards {
		c.awaitShardServed(shard)
	}
}

// awaitStatusLine returns when `ringside status` of the first sidecar has a text, or lacks it.
func (c *cluster) awaitStatusLine(text string, has bool) {
	c.Helper()
	rig.Eventually(c, func() error {
		out := c.First().Run("status")
		if out.Stdout == "" || strings.Contains(strings.Join(strings.Fields(out.Stdout), " "), text) != has {
			return fmt.Errorf("the status should have %q: %t, and is %v", text, has, out)
		}
		return nil
	})
}
