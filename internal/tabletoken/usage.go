package tabletoken

import (
	"maps"
	"sync"
	"sync/atomic"

	"ringside/internal/enrolment"
)

// maxColumnSets bounds the sets of columns that are counted for one table.
const maxColumnSets = 32

// Counts is what a cached table has cost and gained.
type Counts struct {
	Commits uint64 `json:"commits"`          // of this sidecar, that have ended its tokens
	Logged  uint64 `json:"logged,omitempty"` // of any writer, as the WAL reader has seen them; a burst counts once
	Hits    uint64 `json:"hits"`             // of results that read it; that of a slow statement counts as several
	// WideHits are the Hits that have depended on the table's own token.
	WideHits uint64 `json:"wide_hits,omitempty"`
	Misses   uint64 `json:"misses,omitempty"`
}

// Reads counts the lookups of a table by the columns that confine them, keyed or not, which may be none. It leaves
// out statements whose values do not repeat.
type Reads map[enrolment.Columns]uint64

// Counter counts for one table. It is safe for concurrent use.
type Counter struct {
	Commits, Logged, Hits, WideHits, Misses atomic.Uint64

	reads atomic.Pointer[map[enrolment.Columns]*atomic.Uint64] // copied on write
}

// Read counts one of Reads. It takes no lock, and allocates only for a new set.
func (c *Counter) Read(confining enrolment.Columns) {
	for {
		known := c.reads.Load()
		if count := (*known)[confining]; count != nil {
			count.Add(1)
			return
		}
		if len(*known) >= maxColumnSets {
			confining = ""
			continue
		}
		next := maps.Clone(*known)
		next[confining] = new(atomic.Uint64)
		c.reads.CompareAndSwap(known, &next)
	}
}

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
		u.counters[id].reads.Store(&map[enrolment.Columns]*atomic.Uint64{"": {}})
	}
	return u.counters[id]
}

// Totals returns the counts since the start.
func (u *Usage) Totals() map[ID]Counts {
	u.mu.Lock()
	defer u.mu.Unlock()
	totals := make(map[ID]Counts, len(u.counters))
	for id, c := range u.counters {
		totals[id] = Counts{
			Commits: c.Commits.Load(), Logged: c.Logged.Load(),
			Hits: c.Hits.Load(), WideHits: c.WideHits.Load(), Misses: c.Misses.Load(),
		}
	}
	return totals
}

// Reads returns the lookups since the start, of the tables that have had any.
func (u *Usage) Reads() map[ID]Reads {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := map[ID]Reads{}
	for id, c := range u.counters {
		reads := Reads{}
		for confining, count := range *c.reads.Load() {
			if n := count.Load(); n > 0 {
				reads[confining], all[id] = n, reads
			}
		}
	}
	return all
}
