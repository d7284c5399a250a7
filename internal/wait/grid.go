package wait

import (
	"context"
	"time"
)

// step is the spacing of the moments at which a process does its periodic work. Waking an idle process costs more than
// most of that work, so its timers fire together.
const step = 200 * time.Millisecond

// origin differs between processes, so that a fleet does not poll at one moment.
var origin = time.Now()

// Aligned returns the last of those moments in a pause that begins at from. It returns the end of a pause that is
// shorter than their spacing, and of one in a test's virtual time, which lies before the origin.
func Aligned(from time.Time, pause time.Duration) time.Time {
	end := from.Add(pause)
	if pause < step || from.Before(origin) {
		return end
	}
	return end.Add(-(end.Sub(origin) % step))
}

// Period is pause, shortened so that it ends at Aligned.
func Period(pause time.Duration) time.Duration {
	now := time.Now()
	return Aligned(now, pause).Sub(now)
}

// Rest is Sleep for Period.
func Rest(ctx context.Context, pause time.Duration) error { return Sleep(ctx, Period(pause)) }

// NewTicker is time.NewTicker for ticks at those moments. The period may be shorter than asked for.
func NewTicker(period time.Duration) *time.Ticker {
	ticker := time.NewTicker(period)
	if period >= step && !time.Now().Before(origin) {
		time.AfterFunc(Period(step), func() { ticker.Reset(period.Truncate(step)) })
	}
	return ticker
}

// Tick waits for the ticker's next tick. It returns false if ctx ends first.
func Tick(ctx context.Context, ticker *time.Ticker) bool {
	select {
	case <-ctx.Done():
		return false
	case <-ticker.C:
		return true
	}
}
