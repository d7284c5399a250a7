package origin

import (
	"testing"
	"time"
)

func TestWhatTwoPollsTellOfAFailover(t *testing.T) {
	const promoted, waiting = `{"timeline": 2, "recovered": 50, "flushed": 200}`, `{"timeline": 1, "waiter": "a"}`
	for name, c := range map[string]struct {
		first, second string
		losses        int
		stalled       bool
	}{
		"a lagging standby":     {`{"timeline": 1, "flushed": 90}`, promoted, 1, false},
		"a switchover":          {`{"timeline": 1, "flushed": 50}`, promoted, 0, false},
		"a synchronous standby": {`{"timeline": 1, "flushed": 90, "synchronous": true}`, promoted, 0, false},
		"withheld positions":    {`{"timeline": 1, "flushed": 90}`, `{"timeline": 2}`, 0, false},
		"a withheld timeline":   {`{"incarnation": "i", "waiter": "a"}`, `{"incarnation": "i", "waiter": "a"}`, 0, true},
		"the first answer":      {`{}`, promoted, 0, false},
		"the same timeline":     {promoted, promoted, 0, false},
		"one commit waits":      {waiting, waiting, 0, true},
		"another commit waits":  {waiting, `{"timeline": 1, "waiter": "b"}`, 0, false},
	} {
		var tracker failoverTracker
		now := time.Now()
		tracker.note([]byte(c.first), now)
		tracker.note(nil, now)
		tracker.note([]byte(c.second), now.Add(standbyTimeout))
		if got := tracker.state(); got.Losses != c.losses || got.Stalled != c.stalled {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
