package guest

import (
	"testing"

	"ringside/internal/rig"
)

// `ringside flush` puts the copies of one keyspace out of every sidecar's reach, and leaves the others cached.
func TestFlushConcernsOneKeyspace(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		schema: usersAndItems, keyspaces: []string{userNames, itemNames}, sidecars: 2, shards: 2,
		config: "invalidation: off\nverify_rate: 0",
	})
	const rows = 20
	for _, name := range []string{"user", "item"} {
		for _, key := range numbered(name, rows) {
			c.first().Want("OK", "SET", key, "old")
			rig.Eventually(t, func() error { return c.first().cached(key) })
		}
	}
	c.exec("update users set name = 'new'; update items set name = 'new'")
	c.sidecars[1].Want("old", "GET", "user:1")

	c.first().MustRun("flush", "user")
	for _, s := range c.sidecars {
		for _, key := range numbered("user", rows) {
			s.Want("new", "GET", key)
		}
		for _, key := range numbered("item", rows) {
			s.AwaitReply("old", "GET", key)
		}
	}
	c.first().wantFailure("flush nothing", "nothing")
}
