package peers

import (
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// Guards P3 for when_shard_unreachable: serve. The shard may have come back while this machine was suspended.
func TestAVerdictEndsWhileTheMachineIsSuspended(t *testing.T) {
	now, c := time.Now(), &shard.Confirmation{}
	v := &verdict{asked: now, down: []*shard.Confirmation{c}}
	if v.refuses(c, now, now) || !v.refuses(c, now, rig.AfterSuspension(now, time.Minute)) {
		t.Error("rows are to be served before the suspension, and not after it")
	}
}
