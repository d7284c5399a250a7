package evloop

import (
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	const ms, short = time.Millisecond, 100 * time.Microsecond
	type waits struct {
		count      int
		each, used time.Duration // used is the process's processor time during each
	}
	for name, test := range map[string]struct {
		waits []waits
		quiet bool
	}{
		"at the start":                       {nil, false},
		"after short waits":                  {[]waits{{1000, short, 0}}, false},
		"after a long wait":                  {[]waits{{1, longWait, 0}}, true},
		"within a request":                   {[]waits{{1, time.Second, ms}, {parksAfterLongWait - 1, short, short}}, true},
		"when load begins":                   {[]waits{{1, time.Second, ms}, {parksAfterLongWait, short, short}}, false},
		"at a steady 250 requests a second":  {[]waits{{1000, 4 * ms, short}}, true},
		"after a burst of upkeep":            {[]waits{{1, time.Second, ms}, {1, 5 * ms, 2 * ms}}, true},
		"when the upkeep goes on":            {[]waits{{1, time.Second, ms}, {4, 5 * ms, 2 * ms}}, false},
		"when load has ended":                {[]waits{{1000, short, short}, {2, 20 * ms, ms}}, true},
		"when other loops keep it waiting":   {[]waits{{1, time.Second, ms}, {1, 10 * ms, 10 * ms}}, false},
		"when other loops have become quiet": {[]waits{{5, 10 * ms, 10 * ms}, {1, 10 * ms, ms}}, true},
	} {
		var used time.Duration
		now := time.Now()
		p := pace{readAt: now}
		for _, w := range test.waits {
			for range w.count {
				now, used = now.Add(w.each), used+w.used
				p.note(w.each, now, func() time.Duration { return used })
			}
		}
		if p.quiet() != test.quiet {
			t.Errorf("%s: quiet is %v", name, p.quiet())
		}
	}
}
