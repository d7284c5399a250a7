package guest

import (
	"fmt"
	"testing"
	"time"

	"ringside/internal/rig"
)

// The sidecar's timers pace its statements, so a busy machine makes them fewer. A window that has more, because
// something was still going on, is followed by another.
func TestAnIdleSidecarCostsLittle(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{
		schema:    `create table users (id bigint primary key, name text)`,
		keyspaces: []string{keyspace("user", "user:{id:int}", "users", "value: name")},
		sidecars:  2, viewTTL: "1s",
	})
	c.first().MustStart()
	rig.Eventually(t, c.first().following) // so it is not the second one that follows the log

	d := c.databases[0]
	shard, catalog := rig.CountStatements(t, d.DSN), rig.CountStatements(t, d.DSN)
	c.Plan.Shards[0].DSN, c.Plan.Catalog = shard.DSN, catalog.DSN
	idle := c.sidecars[1]
	idle.MustStart()
	idle.Want("OK", "SET", "user:1", "Ada")
	c.awaitFollowing()
	idle.Want("Ada", "GET", "user:1") // it stays cached, so the sidecar verifies it from time to time

	rig.Eventually(t, func() error {
		if n := shard.Sessions.Load(); n != 1 {
			return fmt.Errorf("%d sessions on the shard", n)
		}
		began, onShard, onCatalog := time.Now(), shard.Statements.Load(), catalog.Statements.Load()
		const window = 30 // statements on the shard
		rig.Eventually(t, func() error {
			if n := shard.Statements.Load() - onShard; n < window {
				return fmt.Errorf("only %d statements on the shard", n)
			}
			return nil
		})
		onShard, onCatalog = shard.Statements.Load()-onShard, catalog.Statements.Load()-onCatalog
		seconds, sessions := time.Since(began).Seconds(), shard.Sessions.Load()
		cost := fmt.Sprintf("in %.1f s, %d statements on the shard over %d sessions, and %d on the catalog",
			seconds, onShard, sessions, onCatalog)
		if float64(onShard) > 3*seconds || float64(onCatalog) > seconds || sessions > 1 {
			return fmt.Errorf("too much: %s", cost)
		}
		t.Log(cost)
		return nil
	})
}
