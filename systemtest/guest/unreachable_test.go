package guest

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P13: unless the user has written when_shard_unreachable, sidecars that are cut off from a shard serve none of
// its rows. They cannot tell that from a shard that is down, and here the row changes meanwhile.
func TestByDefaultNoRowOfAnUnreachableShardIsServed(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{
		schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2, viewTTL: "1s", config: "verify_rate: 0",
	})
	c.exec(`insert into users values (1, 'Ada')`)
	path, dsn := rig.RelayDSN(t, c.databases[0].DSN, nil)
	c.Plan.Shards[0].DSN = dsn
	for _, s := range c.sidecars {
		s.MustStart()
	}
	c.AwaitMembers()
	c.awaitFollowing()
	rig.Eventually(t, func() error { return c.sidecars[0].cached("user:1") })

	path.Refuse()
	c.exec(`update users set name = 'Beatrix'`)
	for _, s := range c.sidecars {
		rig.Await(t, s.Name+" refuses the row", func() bool {
			return strings.HasPrefix(s.Try("GET", "user:1"), "-SHARDDOWN s1")
		})
	}
	path.Heal()
	for _, s := range c.sidecars {
		s.AwaitReply("Beatrix", "GET", "user:1")
	}
}
