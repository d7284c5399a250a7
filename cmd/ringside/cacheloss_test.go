package main

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// TestWaitSaysWhatIsLost: a server that dies while it is drained takes what was not carried with it, and the command that waits for it fails.
func TestWaitSaysWhatIsLost(t *testing.T) {
	t.Parallel()
	s := serve(t, 2, "secret")
	c2 := s.servers[1]
	db := rig.DialRedis(t, c2.Addr(), 0).Client
	if err := db.Set(t.Context(), "rs:driver:2", "a driver that stands still", 0).Err(); err != nil { // nothing is carried from it
		t.Fatal(err)
	}
	waited := make(chan result, 1)
	go func() {
		waited <- ringside(t, s.env, "cache", "drain", "c2", "--wait", "--wait-limit=2m", "--admin", s.admin)
	}()
	rig.Await(t, "c2 is draining", func() bool {
		return strings.Contains(ringside(t, s.env, "ring", "--admin", s.admin).stdout, "draining")
	})
	if err := c2.Kill(); err != nil {
		t.Fatal(err)
	}
	got := <-waited
	if got.code != 1 || got.stdout != "" || !strings.HasSuffix(got.stderr, "ringside: c2 went down before all its plain keys were carried over: those are lost\n") {
		t.Errorf("%v", got)
	}
	if again := s.cache(t, "drain", "c2", "--wait", "--wait-limit=2m"); again.code != 0 {
		t.Errorf("what was lost before counts: %v", again)
	}
}
