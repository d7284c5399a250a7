package main

import (
	"cmp"
	"sync"
	"time"
)

const (
	// windowReads is the size of a window. The standard deviation of its hit ratio is about 0.2 points.
	windowReads = 50_000
	// A window slides in so many steps, so that a short fall counts in full wherever it begins.
	windowSteps = 10
)

// tally counts what became of requests.
type tally struct {
	requests    int64 // without the writes that follow misses
	reads, hits int64 // of the reads that were answered
	errors      int64
	wrong       int64

	firstError, firstWrong string
	lastError              time.Time
}

func (t *tally) add(more tally) {
	t.requests += more.requests
	t.reads += more.reads
	t.hits += more.hits
	t.errors += more.errors
	t.wrong += more.wrong
	t.firstError = cmp.Or(t.firstError, more.firstError)
	t.firstWrong = cmp.Or(t.firstWrong, more.firstWrong)
	if more.lastError.After(t.lastError) {
		t.lastError = more.lastError
	}
}

func percent(part, whole int64) float64 { return 100 * float64(part) / float64(whole) }

// meter sums the clients' tallies, and keeps them by step of a window. It is safe for concurrent use.
type meter struct {
	mu    sync.Mutex
	total tally
	step  tally // the one that is not complete
	steps []tally
}

func (m *meter) add(t tally) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.total.add(t)
	m.step.add(t)
	if m.step.reads >= windowReads/windowSteps {
		m.steps = append(m.steps, m.step)
		m.step = tally{}
	}
}

// peek returns the total since the last take.
func (m *meter) peek() tally {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.total
}

// take returns the total and the lowest hit ratio of a window since the last take.
func (m *meter) take() (total tally, lowest float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	total, lowest = m.total, 100
	for end := windowSteps; end <= len(m.steps); end++ {
		var window tally
		for _, step := range m.steps[end-windowSteps : end] {
			window.add(step)
		}
		lowest = min(lowest, percent(window.hits, window.reads))
	}
	m.total, m.step, m.steps = tally{}, tally{}, nil
	return total, lowest
}
