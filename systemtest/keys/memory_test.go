package keys

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

const (
	// Each of two servers gets about 9 MB of these keys.
	largeKeys, largeSize = 6000, 3000
	// littleRoom is enough for what the clients of a server write, and too little for another server's keys.
	littleRoom = 3 << 20
)

var policies = []string{"noeviction", "allkeys-lru"}

// newPair has two servers: c1, whose keys must not be evicted, and c2 with the given policy.
func newPair(t *testing.T, policy string, sidecars int) *cluster {
	t.Helper()
	c := newCluster(t, layout{servers: 2, sidecars: sidecars})
	c.server("c2").configure("maxmemory-policy", policy)
	return c
}

func wantNoEvictions(t *testing.T, s *server) {
	t.Helper()
	if n := s.info("evicted_keys"); n != "0" {
		t.Errorf("%s has evicted %s keys", s.name, n)
	}
}

// P9: keys that must not be evicted need room, whatever the destination's policy. Without it nothing changes.
func TestDrainToAFullServerIsRefused(t *testing.T) {
	t.Parallel()
	for _, policy := range policies {
		t.Run(policy, func(t *testing.T) {
			rig.SoakIf(t, policy != "allkeys-lru")
			t.Parallel()
			c := newPair(t, policy, 1)
			c.startSidecars()
			data := fill(t, c.asked.Client, largeKeys, largeSize)
			c.server("c2").leaveFree(littleRoom)

			c.asked.Run("cache", "drain", "c1", "--wait").Fails("nothing was changed", "c2 has not enough memory")
			c.asked.Run("cache", "weight", "c1", "0", "--wait").Fails("nothing was changed", "c2 has not enough memory")

			c.wantRing("c1 active 1, c2 active 1")
			c.wantReadable(data)
			c.wantTidy()
			wantNoEvictions(t, c.server("c2"))
		})
	}
}

// P9: copies of such keys never cost a destination its own keys or its clients their writes, and the operator has two
// ways out.
func TestDestinationFillsUpAfterTheCommit(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, policy := range policies {
		for name, wayOut := range map[string]func(c *cluster){
			"cancel": func(c *cluster) {
				c.asked.Run("cache", "cancel", "--wait").Succeeds()
				c.wantRing("c1 active 1, c2 active 1")
			},
			"more memory": func(c *cluster) {
				c.server("c2").configure("maxmemory", "100mb")
				c.awaitRest()
				c.wantRing("c1 draining 1, c2 active 1")
				wantSameKeys(c.t, "the drained server", c.server("c1").plainKeys(), nil)
			},
		} {
			t.Run(policy+" "+name, func(t *testing.T) {
				t.Parallel()
				c := newPair(t, policy, 2)
				c.startSidecars()
				data := fill(t, c.asked.Client, largeKeys, largeSize)
				load := c.startLoad()
				trap := c.trapAt(copying)

				drain := c.asked.Begin("cache", "drain", "c1", "--wait")
				trap.await()
				c.server("c2").leaveFree(littleRoom)
				trap.release()
				drain().Fails("the change is stopped", "c2 has not enough memory", "ringside cache cancel")

				c.asked.Run("status").Fails("the hand-over from c1 is stopped", "c2 has not enough memory")
				c.wantReadable(data)
				load.awaitRound()
				wayOut(c)
				load.finish()
				c.wantReadable(data)
				c.wantTidy()
				wantNoEvictions(t, c.server("c2"))
				c.asked.Run("status").Succeeds("all is well")
			})
		}
	}
}

// Adding a server is the cure for a full one, so a hand-over must need no memory on its source.
func TestFullSourceHandsOver(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 1, spares: 1})
	data := fill(t, c.asked.Client, largeKeys, largeSize)
	c.server("c1").leaveFree(-littleRoom)
	if err := c.asked.Client.Set(t.Context(), "more", "x", 0).Err(); !redis.IsOOMError(err) {
		t.Fatalf("SET on the full server: %v, want OOM", err)
	}

	c.asked.Run("cache", "add", "c2", c.server("c2").relay.Addr(), "--wait").Succeeds("c2 is active")

	c.wantReadable(data)
	c.wantTidy()
	data.each(t, c.asked.Client, func(pipe redis.Pipeliner, key string) { pipe.Set(t.Context(), key, "new", 0) })
}

// P9: adoption fills no server with keys that must not be evicted either.
func TestAdoptionStopsAtAFullServer(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := newPair(t, "allkeys-lru", 1)
	data := fill(t, c.server("c1").direct, largeKeys, largeSize)
	c.startSidecars()
	c.server("c2").leaveFree(littleRoom)

	c.asked.Run("cache", "adopt").Fails("none is lost", "c2 has not enough memory")
	wantNoEvictions(t, c.server("c2"))

	c.server("c2").configure("maxmemory", "100mb")
	c.asked.Run("cache", "adopt").Succeeds()
	c.wantReadable(data)
	c.wantTidy()
}
