package unique

import (
	"math"
	"slices"
	"sync"
	"time"

	"ringside/internal/each"
)

const (
	// maxMargin bounds how far a mark is set above the id that has raised it. Drawn ids below a mark need a probe, so
	// the margin begins at 0, and doubles only while the mark is raised again within marginLife.
	maxMargin  = 1024
	marginLife = 10 * time.Second
)

// marks raises the shards' marks above the ids that clients give, before those are probed. IDs says why. It remembers
// the marks, so that most writes need no round trip for them. It is safe for concurrent use.
type marks struct {
	mu    sync.Mutex
	scope *Scope // what it knows is of this one: a failover, which can lose a mark, brings another
	known map[Column]*mark
}

// mark is what a sidecar knows of one column.
type mark struct {
	on     map[string]int64  // by shard
	oids   map[string]uint32 // of its table, by shard; another table of the same name has no marks
	margin int64
	raised time.Time
}

// gift is the call that raises a mark on one shard.
type gift struct {
	Call
	mark *mark
}

// raise returns when the marks of all shards are above the given ids of some batches.
func (m *marks) raise(c *Check, batches []batch) error {
	gifts := m.gifts(c.Scope, batches, c.Drawn, time.Now())
	if len(gifts) == 0 {
		return nil
	}
	calls := each.Map(gifts, func(g gift) Call { return g.Call })
	answers, err := c.Scope.cluster.askUnblocked(c.Caller, calls)
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, a := range answers {
		if a.ID != nil {
			gifts[i].mark.on[gifts[i].Shard] = *a.ID
		}
	}
	return err
}

func (m *marks) gifts(s *Scope, batches []batch, drawn []Drawn, now time.Time) (gifts []gift) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.scope != s {
		m.scope, m.known = s, map[Column]*mark{}
	}
	for c, id := range m.highestOf(batches) {
		limit := int64(math.MaxInt64)
		if i := slices.IndexFunc(drawn, func(d Drawn) bool { return d.Column == c }); i >= 0 {
			if drawn[i].Unused() {
				continue
			}
			limit = max(id, drawn[i].Bound) // or else the mark would stay ahead of the draws for ever
		}
		k := m.known[c]
		behind := k.below(id, s)
		if len(behind) == 0 {
			continue
		}
		ahead := min(max(id, id+k.widen(now)), limit) // the sum may overflow
		for _, shard := range behind {
			r := request{Op: "give", Name: c.Table, Column: c.Name, ID: id, Ahead: ahead}
			gifts = append(gifts, gift{s.cluster.plainCall(shard, Aside, r), k})
		}
	}
	return gifts
}

// highestOf returns the highest id of each column, and makes sure that m.known has the column.
func (m *marks) highestOf(batches []batch) map[Column]int64 {
	highest := map[Column]int64{}
	for _, b := range batches {
		for name, id := range b.IDs.Highest {
			if id == nil {
				continue
			}
			c := Column{b.IDs.Table, name}
			if was, has := highest[c]; !has || *id > was {
				highest[c] = *id
			}
			if m.known[c] == nil {
				m.known[c] = &mark{on: map[string]int64{}, oids: map[string]uint32{}}
			}
			if k := m.known[c]; k.oids[b.source] != b.IDs.OID {
				k.oids[b.source] = b.IDs.OID
				clear(k.on)
			}
		}
	}
	return highest
}

// below returns the shards whose marks may be below id. Draws read that of the home shard, even if it has no rows.
func (k *mark) below(id int64, s *Scope) []string {
	shards := slices.Clone(s.Shards)
	if home := s.Topology.Home(); !slices.Contains(shards, home) {
		shards = append(shards, home)
	}
	return slices.DeleteFunc(shards, func(shard string) bool {
		at, known := k.on[shard]
		return known && at >= id
	})
}

// widen returns the margin of a raise.
func (k *mark) widen(now time.Time) int64 {
	if k.margin = min(max(2*k.margin, 1), maxMargin); now.Sub(k.raised) > marginLife {
		k.margin = 0
	}
	k.raised = now
	return k.margin
}
