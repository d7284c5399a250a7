package handover

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/rig"
)

// P9: copies may displace copies of rows on a server that evicts, and nothing else anywhere.
func TestRoomOnAFullServer(t *testing.T) {
	for _, test := range []struct {
		policy, prefix string
		fits           bool
	}{
		{"allkeys-lru", cache.Prefix + "1.1:user:", true},
		{"allkeys-lru", "session:", false},
		{"noeviction", cache.Prefix + "1.1:user:", false},
	} {
		client := redis.NewClient(&redis.Options{Addr: rig.Redis(t, "--maxmemory-policy", test.policy).Addr()})
		defer client.Close()
		for i := range 100 {
			if err := client.Set(t.Context(), fmt.Sprint(test.prefix, i), strings.Repeat("x", 100_000), 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
		r := &room{name: "c1", client: client}
		if err := r.take(t.Context(), 1<<40); err != nil {
			t.Fatalf("without maxmemory: %v", err)
		}
		r.stored(1 << 40)
		used := cache.InfoNumber(client.Info(t.Context(), "memory").Val(), "used_memory")
		if err := client.ConfigSet(t.Context(), "maxmemory", fmt.Sprint(used+reserveMin)).Err(); err != nil {
			t.Fatal(err)
		}
		// The second 6 MiB do not fit beside the first, which are still under way.
		for _, fits := range []bool{test.fits, false} {
			err := r.take(t.Context(), 6<<20)
			if _, stopped := errors.AsType[*StopError](err); stopped == fits || !stopped && err != nil {
				t.Errorf("%+v: %v, want fits: %v", test, err, fits)
			}
		}
	}
}
