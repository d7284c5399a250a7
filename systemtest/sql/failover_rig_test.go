package sql

import (
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/realpg"
)

// standbyOf gives a shard, counted from 0, a standby until its failover or the end of the test.
func (c *cluster) standbyOf(shard int, r realpg.Replication) *realpg.Pair {
	c.Helper()
	return c.shards[shard].Pair(c, r)
}

// awaitShardServed returns when the first sidecar runs statements on a shard, as it does soon after a failover.
func (c *cluster) awaitShardServed(shard int) {
	c.Helper()
	name := c.shards[shard].Name
	eventually(c, func() error {
		conn, err := pgx.Connect(c.Context(), c.first().dsn("app", "app/"+name))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		pinned := &client{conn, c}
		defer pinned.close()
		_, err = pinned.try("select 1")
		return err
	})
}
