package heat

import (
	"sync"
	"time"
)

// Group is several counters of different parts of the same traffic, so that those who count share no lock.
type Group struct {
	mu      sync.Mutex // guards members
	members []*Keys
}

// AddCounter adds a counter to the group, for as long as that lives.
func (g *Group) AddCounter(k *Keys) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = append(g.members, k)
}

// Top returns the n keys that were used most in all counters together, the first of them first.
func (g *Group) Top(n int, now time.Time) []Hot {
	g.mu.Lock()
	defer g.mu.Unlock()
	parts := make([][]Hot, len(g.members))
	for i, k := range g.members {
		parts[i] = k.Top(k.size, now)
	}
	return Merge(n, parts...)
}
