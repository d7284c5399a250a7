package rows

import (
	"testing"
	"time"

	"ringside/shard/keyspace"
)

func TestLifetimes(t *testing.T) {
	for _, c := range []struct {
		ttl, negTTL         time.Duration
		degraded            bool
		wantTTL, wantNegTTL time.Duration
	}{
		{time.Minute, 5 * time.Second, false, time.Minute, 5 * time.Second},
		{time.Minute, 5 * time.Second, true, time.Second, time.Second},
		{500 * time.Millisecond, 0, true, 500 * time.Millisecond, 0},
	} {
		ttl, negTTL := lifetimes(&keyspace.Keyspace{TTL: c.ttl, NegativeTTL: c.negTTL}, c.degraded)
		if ttl != c.wantTTL || negTTL != c.wantNegTTL {
			t.Errorf("%+v: %v, %v", c, ttl, negTTL)
		}
	}
}
