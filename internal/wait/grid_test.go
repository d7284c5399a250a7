package wait

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAligned(t *testing.T) {
	const ms = time.Millisecond
	defer AlignTo(origin)
	for _, c := range []struct{ moment, from, pause, want time.Duration }{
		{0, ms, step, step}, {0, 199 * ms, step, step}, {0, step, step, 2 * step}, {0, ms, 460 * ms, 400 * ms},
		{0, 150 * ms, 100 * ms, 250 * ms}, {0, -time.Hour, 250 * ms, -time.Hour + 250*ms},
		{30 * ms, ms, step, 30 * ms}, {30 * ms, 30 * ms, step, 230 * ms}, {time.Hour + 199*ms, ms, time.Second, 999 * ms},
	} {
		AlignTo(origin.Add(c.moment))
		if got := Aligned(origin.Add(c.from), c.pause).Sub(origin); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestTicker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, ticker := time.Now(), NewTicker(time.Second)
		want := func(at time.Duration) {
			t.Helper()
			if !Tick(t.Context(), ticker.C) || time.Since(began) != at {
				t.Errorf("a tick after %v, want %v", time.Since(began), at)
			}
		}
		want(time.Second)
		time.Sleep(3500 * time.Millisecond)
		want(4500 * time.Millisecond) // one for all that were missed
		want(5 * time.Second)
		ticker.Stop()
		time.Sleep(time.Minute)
		if synctest.Wait(); len(ticker.C) > 0 {
			t.Error("a tick after Stop")
		}
	})
}
