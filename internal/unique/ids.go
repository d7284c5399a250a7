package unique

import (
	"context"
	"encoding/json"
	"math"
	"sync"
	"time"
)

// idsLife is how long a column's highest value goes unquestioned. Only a direct connection can raise it unseen.
const idsLife = 10 * time.Second

// IDs tells whether values that a sidecar has drawn from a sequence need a probe. They do if a row may have them
// already, which three bounds tell:
//
//   - The highest value that the column had on any shard when the sidecar looked. That covers rows from before the
//     table was spread.
//   - The highest value of earlier draws, if the sequence has been set back below it. Each draw reads that.
//   - The column's mark (marks.go), which is above the values that clients have given. Each draw reads that too.
//
// A value can also be given after its draw:
//
//  1. A draws 100.
//  2. B writes 100 on s2, probes s1, and commits.
//  3. A writes 100 on s1.
//
// So B raises the mark of s1 before its probe, and A reads it there between its write and its commit. Either B's probe
// meets A's row, or A finds the mark and calls Check.Recall.
//
// It is safe for concurrent use.
type IDs struct {
	cluster *Cluster

	mu      sync.Mutex
	highest map[Column]highest
}

// Column is a column that a sequence numbers. Table has its schema, both in quotes, and is no partition.
type Column struct {
	Table string `json:"table"`
	Name  string `json:"column"`
}

// Drawn is the ids that a sidecar has drawn for a column.
type Drawn struct {
	Column
	Lowest int64 `json:"lowest"`
	Bound  int64 `json:"-"` // the result of IDs.Bound
}

// Unused reports whether no row had one of them when they were drawn.
func (d Drawn) Unused() bool { return d.Lowest > d.Bound }

// highest is what Learn has found.
type highest struct {
	id    int64
	scope *Scope
	at    time.Time
}

// DropIDs forgets what IDs knows, because a sequence may have been set or replaced. c may be nil.
func (c *Cluster) DropIDs() {
	if c == nil {
		return
	}
	d := &c.IDs
	d.mu.Lock()
	defer d.mu.Unlock()
	d.highest = nil
}

// Bound returns the value above which no row had an id that was drawn from a sequence of the home shard. If known is
// false, the caller must call Learn first; if only due is true, it should do so in the background. It does not block.
func (d *IDs) Bound(s *Scope, c Column, sequence uint32) (bound int64, known, due bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	h, has := d.highest[c]
	// Under another topology ids may have been given without a mark: on one shard, or in an index that was per shard.
	if !has || h.scope != s {
		return math.MaxInt64, false, false
	}
	if due = time.Since(h.at) > idsLife; due {
		d.highest[c] = highest{h.id, s, time.Now()} // so that one caller does
	}
	return max(h.id, d.cluster.shards.IDBound(s.Topology.Home(), sequence)), true, due
}

// Learn asks all shards for a column's highest value. For one that does not answer it keeps what it knew, so that a
// shard which is down stops no insert into another. If one refuses to tell, any id may be in use.
func (d *IDs) Learn(ctx context.Context, s *Scope, c Column) {
	calls := make([]Call, len(s.Shards))
	for i, shard := range s.Shards {
		r := request{Op: "highest", Name: c.Table, Column: c.Name, Home: shard == s.Topology.Home()}
		calls[i] = d.cluster.plainCall(shard, Aside, r)
	}
	answers, _ := d.cluster.CallAside(ctx, calls, func(Call) time.Duration { return time.Second })
	d.mu.Lock()
	defer d.mu.Unlock()
	learnt := highest{math.MinInt64, s, time.Now()}
	before, knew := d.highest[c]
	for _, encoded := range answers {
		var a answer
		if err := json.Unmarshal(encoded, &a); err != nil || a.Blocked {
			if learnt.at = time.Now().Add(time.Second - idsLife); knew {
				learnt.id = max(learnt.id, before.id)
			} else if a.Blocked {
				learnt.id = math.MaxInt64
			}
		} else if a.Refused != "" {
			learnt.id = math.MaxInt64
		} else if a.ID != nil {
			learnt.id = max(learnt.id, *a.ID)
		}
	}
	if d.highest == nil {
		d.highest = map[Column]highest{}
	}
	d.highest[c] = learnt
}
