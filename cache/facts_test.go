package cache

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

func TestExamineTellsVersionAndEviction(t *testing.T) {
	t.Parallel()
	client := redis.NewClient(&redis.Options{Addr: rig.Redis(t).Addr()})
	defer client.Close()
	version := InfoField(client.Info(t.Context(), "server").Val(), "redis_version")
	for _, c := range []struct{ limit, policy, evicts string }{
		{"1gb", "allkeys-lfu", "allkeys-lfu"},
		{"0", "allkeys-lfu", ""},
		{"1gb", "volatile-lru", ""},
		{"1gb", "noeviction", ""},
	} {
		err := client.Do(t.Context(), "CONFIG", "SET", "maxmemory", c.limit, "maxmemory-policy", c.policy).Err()
		if err != nil {
			t.Fatal(err)
		}
		f, err := Examine(t.Context(), client)
		if err != nil || f.Evicts != c.evicts || f.Version != version || version == "" {
			t.Errorf("%+v: %+v, %v", c, f, err)
		}
	}
}
