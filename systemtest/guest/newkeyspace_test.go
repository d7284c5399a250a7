package guest

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/rig"
)

// addShard adds the first spare as s2, which owns nothing until a move.
func (c *cluster) addShard() {
	c.t.Helper()
	c.first().MustRun("shard", "add", "s2", c.databases[1].DSN, "--max-connections", "16", "--wait")
}

// The flush that a new keyspace asks of a shard without vnodes must count as done, since a cut-over waits for it.
func TestAKeyspaceAddedAfterAShardDoesNotHoldUpMoves(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, spares: 1, sidecars: 2})
	const rows = 50
	c.databases[0].exec(fmt.Sprintf(`insert into users select i, 'a user' from generate_series(1, %d) i;
		insert into items select id, 'an item' from users`, rows))
	c.addShard()
	c.awaitFollowing()
	c.Plan.Keyspaces = append(c.Plan.Keyspaces, itemNames)
	c.reload()
	c.first().MustRun("shard", "attach", "users")
	c.first().MustRun("shard", "attach", "items")
	c.first().MustRun("move", "start", "--wait")

	c.wantSpread("users", rows)
	c.wantSpread("items", rows)
	for _, key := range numbered("item", rows) {
		c.sidecars[1].Want("an item", "GET", key)
	}
	c.awaitFollowing()
}

// moveState returns the state that all parts of the last move are in; "running" while they differ.
func (c *cluster) moveState() string {
	c.t.Helper()
	type part struct{ State string }
	parts := rig.Decode[struct{ Moves []part }](c.t, c.first().Page("/moves")).Moves
	if states := slices.Compact(parts); len(states) == 1 {
		return states[0].State
	}
	return "running"
}

func (c *cluster) awaitMove(state string) {
	c.t.Helper()
	rig.Eventually(c.t, func() error {
		if c.moveState() != state {
			return fmt.Errorf("the move is not %s: %s", state, c.first().Page("/moves"))
		}
		return nil
	})
}

// Guards P4. A move must not put a table out of reach that it did not know at its start:
//
//  1. A move begins, and a lock at the destination holds it up.
//  2. The sidecars get a keyspace whose table the move does not copy.
//  3. Clients write rows of it, in the moving vnodes too, and the source stores them.
//  4. The move commits. Those rows must still be looked for at the source, until their table is sharded.
func TestAKeyspaceAddedDuringAMoveLosesNothing(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, spares: 1, sidecars: 2})
	const rows = 100
	c.databases[0].exec(fmt.Sprintf("insert into users select generate_series(1, %d)", rows))
	c.addShard()
	c.first().MustRun("table", "shard", "users", "--by", "id", "--wait")
	c.awaitFollowing()
	holder := rig.Connect(t, c.databases[1].DSN)
	_, err := holder.Exec(t.Context(), "begin; lock table users in share mode")
	rig.Must(t, err)
	c.first().MustRun("move", "start", "--vnodes", "0-8000", "--to", "s2")
	c.awaitMove("running")

	c.Plan.Keyspaces = append(c.Plan.Keyspaces, itemNames)
	c.reload()
	for _, key := range numbered("item", rows) {
		c.first().Want("OK", "SET", key, key)
	}
	c.awaitMove("running")
	rig.Must(t, holder.Close(t.Context()))
	c.awaitMove("done")
	c.wantSpread("users", rows)
	wantItems := func() {
		t.Helper()
		for _, key := range numbered("item", rows) {
			c.sidecars[1].Want(key, "GET", key)
		}
	}
	wantItems()

	c.first().MustRun("table", "shard", "items", "--by", "id", "--wait")
	c.wantSpread("items", rows)
	wantItems()
}
