package guest

import (
	"fmt"
	"testing"

	"ringside/internal/testtier"
)

// addShard adds the first spare as s2, which owns nothing until a move.
func (c *cluster) addShard() {
	c.Helper()
	c.first().mustRun("shard", "add", "s2", c.databases[1].DSN, "--max-connections", "16", "--wait")
}

// The flush that a new keyspace asks of a shard without vnodes must count as done, since a cut-over waits for it.
func TestAKeyspaceAddedAfterAShardDoesNotHoldUpMoves(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, spares: 1, sidecars: 2})
	const rows = 50
	c.databases[0].exec(fmt.Sprintf(`insert into users select i, 'a user' from generate_series(1, %d) i;
		insert into items select id, 'an item' from users`, rows))
	c.addShard()
	c.awaitFollowing()
	c.plan.keyspaces = append(c.plan.keyspaces, itemNames)
	c.reload()
	c.first().mustRun("shard", "attach", "users")
	c.first().mustRun("shard", "attach", "items")
	c.first().mustRun("move", "start", "--wait")

	c.wantSpread("users", rows)
	c.wantSpread("items", rows)
	for _, key := range numbered("item", rows) {
		c.sidecars[1].want("an item", "GET", key)
	}
	c.awaitFollowing()
}
