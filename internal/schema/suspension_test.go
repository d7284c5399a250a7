package schema

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P3: direct DDL may have run while this machine was suspended.
func TestFreshnessEndsWhileTheMachineIsSuspended(t *testing.T) {
	asked := time.Now()
	f := FreshnessOf(asked, asked, CheckEvery)
	if resumed := rig.AfterSuspension(asked, time.Minute); f.Valid(resumed) || !f.Due(resumed) || !f.Valid(asked) {
		t.Errorf("after a minute, valid is %v and due is %v", f.Valid(resumed), f.Due(resumed))
	}
}
