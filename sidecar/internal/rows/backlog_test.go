package rows

import (
	"testing"
	"time"

	"ringside/shard/cdc"
)

// Guards P3 at a start.
func TestWhenTheBacklogCountsAsRead(t *testing.T) {
	const running = 500 * time.Millisecond
	for _, c := range []struct {
		name            string
		state           cdc.State
		peerReads, want bool
	}{
		{"not heard yet", cdc.State{Role: cdc.Starting}, false, false},
		{"down", cdc.State{Role: cdc.Down}, true, false},
		{"cannot be followed", cdc.State{Role: cdc.Off}, false, true},
		{"never followed", cdc.State{Role: cdc.StandBy, Degraded: true}, false, true},
		{"a slot without a mark", cdc.State{Role: cdc.StandBy, Slot: "s"}, true, false},
		{"the slot is lost", cdc.State{Role: cdc.StandBy, SlotLostAgo: 1}, false, false},
		{"a long backlog", cdc.State{Role: cdc.Active, Known: true, Lag: time.Hour, Degraded: true}, false, false},
		{"a short time without sidecars", cdc.State{Role: cdc.StandBy, Known: true, Lag: time.Second}, false, false},
		{"a peer keeps up", cdc.State{Role: cdc.StandBy, Known: true, Lag: time.Second}, true, true},
		{"a peer lags", cdc.State{Role: cdc.StandBy, Known: true, Lag: time.Hour, Degraded: true}, true, false},
		{"read past the start", cdc.State{Role: cdc.Active, Known: true, Lag: running}, false, true},
		{"read by a peer with other keyspaces", cdc.State{Role: cdc.StandBy, Known: true, Degraded: true}, true, true},
	} {
		if got := caughtUp(c.state, running, c.peerReads); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}
