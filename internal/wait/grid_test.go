package wait

import (
	"testing"
	"time"
)

func TestAligned(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ from, pause, want time.Duration }{
		{ms, step, step}, {199 * ms, step, step}, {step, step, 2 * step}, {ms, 460 * ms, 400 * ms},
		{150 * ms, 100 * ms, 250 * ms}, {-time.Hour, 250 * ms, -time.Hour + 250*ms},
	} {
		if got := Aligned(origin.Add(c.from), c.pause).Sub(origin); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
