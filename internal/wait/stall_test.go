package wait

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStallMeterSumsLongPauses(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		pauses []time.Duration
		want   time.Duration
	}{
		"none":         {nil, 0},
		"short ones":   {[]time.Duration{Tolerance, Tolerance, Tolerance}, 0},
		"at the end":   {[]time.Duration{300 * ms}, 300 * ms},
		"two of three": {[]time.Duration{300 * ms, 200 * ms, 50 * ms}, 500 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := StartStallMeter(time.Now())
			for _, pause := range c.pauses {
				time.Sleep(50 * stallTick)
				synctest.Wait()
				m.mu.Lock()
				m.timer.Reset(pause) // a process that does not run fires its timers late
				m.mu.Unlock()
				time.Sleep(pause)
			}
			if got := m.Stop(); got != c.want {
				t.Errorf("%s: stalled for %v, want %v", name, got, c.want)
			}
		})
	}
}
