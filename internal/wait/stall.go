package wait

import (
	"sync"
	"time"
)

// stallTick is how often a StallMeter reads the clock. Most probes end sooner, so the meter wakes no idle process.
const stallTick = 20 * time.Millisecond

// StallMeter measures for how long this process does not run during a probe. The probe's own times can hide that:
//
//  1. A probe with a timeout of 400 ms begins on time.
//  2. This process is stopped for 400 ms, and the peer's answer stays unread.
//  3. The probe times out on time.
type StallMeter struct {
	mu      sync.Mutex
	timer   *time.Timer // nil after Stop
	lastRun time.Time
	stalled time.Duration
}

// StartStallMeter measures from the given time on. The caller must call Stop once.
func StartStallMeter(from time.Time) *StallMeter {
	m := &StallMeter{lastRun: from}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.timer = time.AfterFunc(stallTick, m.tick)
	return m
}

// Stop returns the sum of the pauses that were longer than Tolerance.
func (m *StallMeter) Stop() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.timer.Stop()
	m.timer = nil
	m.noteRun(time.Now())
	return m.stalled
}

func (m *StallMeter) tick() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.timer != nil {
		m.noteRun(time.Now())
		m.timer.Reset(stallTick)
	}
}

func (m *StallMeter) noteRun(now time.Time) {
	if gap := now.Sub(m.lastRun); gap > stallTick+Tolerance {
		m.stalled += gap
	}
	m.lastRun = now
}
