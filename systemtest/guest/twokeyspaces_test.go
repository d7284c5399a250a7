package guest

import (
	"fmt"
	"strconv"
	"testing"

	"ringside/internal/rig"
)

// Guards P3: a write through one keyspace is seen at once through another one on the same table, without the log.
func TestTwoKeyspacesOnOneTableAgree(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{
		schema: usersAndItems, keyspaces: []string{keyspace("whole", "whole:{id:int}", "users"), userNames},
		sidecars: 2, shards: 2, config: "invalidation: off",
	})
	for round := range 20 {
		name := strconv.Itoa(round)
		c.first().Want("OK", "SET", "whole:1", fmt.Sprintf(`{"name":%q}`, name))
		c.sidecars[1].Want(name, "GET", "user:1")
		c.sidecars[1].Want("OK", "SET", "user:1", name+"!")
		c.first().Want(name+"!", "HGET", "whole:1", "name")
	}
}

// A keyspace over another column than the table's shard key would look for half of the rows on the wrong shard.
func TestAnotherShardKeyForOneTableIsRefused(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{
		schema: usersAndItems + "; alter table users add unique (name)", keyspaces: []string{userNames}, shards: 2,
	})
	c.first().MustRun("table", "shard", "users", "--by", "id", "--wait")
	c.first().Want("OK", "SET", "user:1", "Ada")
	c.Plan.Keyspaces = append(c.Plan.Keyspaces, keyspace("named", "named:{name}", "users"))
	if c.first().reload() {
		t.Error("a keyspace that is sharded by name was accepted for a table that is sharded by id")
	}
	c.first().Want("Ada", "GET", "user:1")
}
