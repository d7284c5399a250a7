package cache

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P3: a server's data may have been replaced, and a change of the ring ended, while this machine was suspended.
func TestLeasesEndWhileTheMachineIsSuspended(t *testing.T) {
	now := time.Now()
	var trust Trust
	trust.Grant(now.Add(time.Second))
	carry := Carry{Ref: Ref{Server: "c1"}, Until: now.Add(time.Second)}
	for suspended, want := range map[time.Duration]bool{time.Second / 2: true, time.Minute: false, -time.Hour: true} {
		resumed := rig.AfterSuspension(now, suspended)
		if allows, offered := trust.Allows(1, resumed), carry.offered(resumed); allows != want || offered != want {
			t.Errorf("after %v: entries are allowed: %v, and may be taken over: %v", suspended, allows, offered)
		}
	}
}
