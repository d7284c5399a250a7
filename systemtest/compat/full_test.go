package compat

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// A driver of a release stops at copies whose ledger was evicted. The present build goes on with the stored
// change and ends it, and none of those copies is served.
func TestAChangeThatAReleaseLeftAtAFullServerIsFinished(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, newest, func(t *testing.T, release, present *build) {
		c, s := newCluster(t, release, false)
		source, destination := rig.DialRedis(t, c.Caches[0].Addr(), 0), rig.DialRedis(t, c.Caches[1].Addr(), 0)
		for _, server := range []*rig.RedisClient{source, destination} {
			server.Want("OK", "CONFIG", "SET", "maxmemory", "64mb", "maxmemory-policy", "allkeys-lru")
		}
		for i := range 100 {
			s.Want("OK", "SET", fmt.Sprint("key:", i), "new")
		}
		moving, err := source.Client.Keys(t.Context(), "key:*").Result()
		rig.Must(t, err)
		for _, key := range moving {
			destination.Want("OK", "SET", key, "outdated")
		}
		deleted, kept := moving[0], moving[1:]
		s.Want("1", "DEL", deleted)

		c.ask(t, release, s, "cache", "drain", "c1", "--wait").Fails("is on both c1 and c2")
		stop(t, s)
		c.start(t, present, s)
		settle(t, s)

		wantRing(t, "c1=draining c2=active", s)
		s.Want("0", "EXISTS", deleted)
		for _, key := range kept {
			s.Want("new", "GET", key)
		}
		if left := source.Client.Keys(t.Context(), "key:*").Val(); len(left) > 0 {
			t.Errorf("c1 still has %s", strings.Join(left, ", "))
		}
	})
}
