package shard

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P3: a confirmation expires by whichever clock has advanced further.
func TestAConfirmationExpiresWhileTheMachineIsSuspended(t *testing.T) {
	const ttl = time.Second
	asked := time.Now()
	var c Confirmation
	c.Confirm(View{Epoch: 1, Phase: Done}, asked, nil)
	for _, test := range []struct {
		running, suspended time.Duration
		want               Standing
	}{
		{0, ttl, Current},
		{0, ttl + 1, Expired},
		{ttl / 2, ttl/2 + 1, Expired},
		{ttl, -time.Hour, Current}, // the wall clock was set back
		{ttl + 1, -time.Hour, Expired},
	} {
		if _, got := c.Trust(rig.AfterSuspension(asked.Add(test.running), test.suspended), ttl, 0); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

func BenchmarkTrust(b *testing.B) {
	var c Confirmation
	c.Confirm(View{Epoch: 1, Phase: Done}, time.Now(), nil)
	now := time.Now()
	for b.Loop() {
		c.Trust(now, time.Hour, 7)
	}
}
