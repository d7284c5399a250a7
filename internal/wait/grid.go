package wait

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// step is the spacing of the moments at which a process does its periodic work. Waking an idle process costs more than
// most of that work, so its timers fire together.
const step = 200 * time.Millisecond

var (
	// origin differs between processes, so that a fleet does not poll at one moment.
	origin = time.Now()
	// phase is the time.Duration by which the moments precede the multiples of step since origin.
	phase atomic.Int64
)

// AlignTo shifts those moments so that t is one of them. It is for a library's ticker, which cannot be shifted itself.
// No pause gets longer by it.
func AlignTo(t time.Time) {
	if !t.Before(origin) {
		phase.Store(int64(step - t.Sub(origin)%step))
	}
}

// Aligned returns the last of those moments in a pause that begins at from. It returns the end of a pause that is
// shorter than their spacing, and of one in a test's virtual time, which lies before the origin.
func Aligned(from time.Time, pause time.Duration) time.Time {
	end := from.Add(pause)
	if pause < step || from.Before(origin) {
		return end
	}
	sinceMoment := (end.Sub(origin)%step + time.Duration(phase.Load())) % step
	return end.Add(-sinceMoment)
}

// Period is pause, shortened so that it ends at Aligned.
func Period(pause time.Duration) time.Duration {
	now := time.Now()
	return Aligned(now, pause).Sub(now)
}

// Rest is Sleep for Period.
func Rest(ctx context.Context, pause time.Duration) error { return Sleep(ctx, Period(pause)) }

// Ticker is like time.Ticker, with a Period between its ticks. It aims at each of them anew: a time.Ticker would keep
// the delay of its start, and wake the process a second time at each moment.
type Ticker struct {
	C <-chan struct{}

	mu    sync.Mutex
	timer *time.Timer // nil after Stop
}

// NewTicker returns a running Ticker. The period must be positive, and the caller must call Stop once.
func NewTicker(period time.Duration) *Ticker {
	ticks := NewTrigger()
	t := &Ticker{C: ticks}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(Period(period), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.timer != nil {
			t.timer.Reset(Period(period))
			ticks.Wake()
		}
	})
	return t
}

// Stop ends the ticks.
func (t *Ticker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer.Stop()
	t.timer = nil
}

// Tick waits for the next value of a ticker's channel. It returns false if ctx ends first.
func Tick[T any](ctx context.Context, ticks <-chan T) bool {
	select {
	case <-ctx.Done():
		return false
	case <-ticks:
		return true
	}
}
