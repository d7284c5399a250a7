package catalog

import (
	"testing"
	"time"
)

func TestTheBackoffAtADoor(t *testing.T) {
	now := time.Now()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		was         backoff
		success     bool
		random      float64
		pause, wait time.Duration
	}{
		"the first refusal":     {backoff{}, false, 0.5, 10 * ms, 10 * ms},
		"another one":           {backoff{80 * ms, now}, false, 0.5, 160 * ms, 160 * ms},
		"with jitter":           {backoff{80 * ms, now}, false, 0, 160 * ms, 80 * ms},
		"at the bound":          {backoff{lastPause, now}, false, 0.5, lastPause, lastPause},
		"a success":             {backoff{lastPause, now}, true, 0.5, lastPause / 2, 0},
		"long after contention": {backoff{lastPause, now.Add(-time.Minute)}, false, 0.5, 10 * ms, 10 * ms},
	} {
		if got := c.was.after(c.success, now, c.random); got.pause != c.pause || got.until.Sub(now) != c.wait {
			t.Errorf("%s: a pause of %v, and a wait of %v", name, got.pause, got.until.Sub(now))
		}
	}
}
