package tabletoken

import (
	"sync"
	"sync/atomic"
)

// Counts is what a cached table has cost and gained.
type Counts struct {
	Commits uint64 `json:"commits"` // that have ended its token
	Hits    uint64 `json:"hits"`    // of results that read it
}

// Counter counts for one table. It is safe for concurrent use.
type Counter struct{ Commits, Hits atomic.Uint64 }

// Usage has a sidecar's counters. The zero value is ready, and safe for concurrent use.
type Usage struct {
	mu       sync.Mutex
	counters map[ID]*Counter
}

// Of returns the counter of an enrolled table, which lasts as long as u.
func (u *Usage) Of(id ID) *Counter {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.counters[id] == nil {
		if u.counters == nil {
			u.counters = map[ID]*Counter{}
		}
		u.counters[id] = &Counter{}
	}
	return u.counters[id]
}

// Totals returns the counts since the start.
func (u *Usage) Totals() map[ID]Counts {
	u.mu.Lock()
	defer u.mu.Unlock()
	totals := make(map[ID]Counts, len(u.counters))
	for id, c := range u.counters {
		totals[id] = Counts{Commits: c.Commits.Load(), Hits: c.Hits.Load()}
	}
	return totals
}
