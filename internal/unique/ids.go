package unique

import (
	"context"
	"encoding/json"
	"math"
	"sync"
	"time"
)

// idsLife is how long what is known of a column's values goes unquestioned, as after a setval that this sidecar has
// not seen.
const idsLife = 10 * time.Second

// IDs tells whether values that a sidecar has drawn from a sequence need a probe. They do if a row may have them
// already, which two bounds tell:
//
//   - The highest value that the column had on any shard when the sidecar looked. That covers rows which were loaded
//     without setval, and a sequence that was set back.
//   - The highest value that a writer has given before the sequence had reached it. The writer notes that on the home
//     shard, beside its probe, and each draw reads it.
//
// It is safe for concurrent use.
type IDs struct {
	cluster *Cluster

	mu      sync.Mutex
	highest map[Column]bound
	covered map[Column]bound // a given value up to this one needs no note
}

// Column is a column that a sequence numbers. Table is quoted, and no partition.
type Column struct{ Table, Name string }

type bound struct {
	id int64
	at time.Time
}

// DropIDs forgets what IDs knows, because a sequence may have been set or replaced. c may be nil.
func (c *Cluster) DropIDs() {
	if c == nil {
		return
	}
	d := &c.IDs
	d.mu.Lock()
	defer d.mu.Unlock()
	d.highest, d.covered = nil, nil
}

// Unused reports whether no row can have a value from lowest on, which was drawn from a sequence of the home shard. If
// known is false, the caller must call Learn first; if only due is true, it should do so in the background. It does not
// block.
func (d *IDs) Unused(s *Scope, c Column, sequence uint32, lowest int64) (unused, known, due bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b, known := d.highest[c]
	if due = known && time.Since(b.at) > idsLife; due {
		d.highest[c] = bound{b.id, time.Now()} // so that one caller does
	}
	return known && lowest > max(b.id, d.cluster.shards.GivenID(s.Topology.Home(), sequence)), known, due
}

// Learn asks all shards for a column's highest value. It goes by those that answer, so that a shard which is down stops
// no insert into another.
func (d *IDs) Learn(ctx context.Context, s *Scope, c Column) {
	calls := make([]Call, len(s.Shards))
	for i, shard := range s.Shards {
		r := request{Op: "highest", Name: c.Table, Column: c.Name, Home: shard == s.Topology.Home()}
		calls[i] = d.cluster.plainCall(shard, Aside, r)
	}
	answers, _ := d.cluster.CallAside(ctx, calls, func(Call) time.Duration { return time.Second })
	learnt := bound{math.MinInt64, time.Now()}
	for _, encoded := range answers {
		var a answer
		if err := json.Unmarshal(encoded, &a); err != nil || a.Blocked {
			learnt.at = time.Now().Add(time.Second - idsLife)
		} else if a.ID != nil {
			learnt.id = max(learnt.id, *a.ID)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.highest == nil {
		d.highest = map[Column]bound{}
	}
	d.highest[c] = learnt
}

// gift is the call that notes a given value.
type gift struct {
	Call
	column Column
}

// gifts returns the calls for those values of some batches that their sequences may not have reached.
func (d *IDs) gifts(s *Scope, batches []batch) (gifts []gift) {
	highest := map[Column]int64{}
	for _, b := range batches {
		for name, id := range b.Highest {
			c := Column{b.Root, name}
			if was, has := highest[c]; id != nil && (!has || *id > was) {
				highest[c] = *id
			}
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for c, id := range highest {
		if b, known := d.covered[c]; !known || id > b.id || time.Since(b.at) > idsLife {
			r := request{Op: "give", Name: c.Table, Column: c.Name, ID: id}
			gifts = append(gifts, gift{d.cluster.plainCall(s.Topology.Home(), Aside, r), c})
		}
	}
	return gifts
}

func (d *IDs) noted(g gift, covered *int64) {
	if covered == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.covered == nil {
		d.covered = map[Column]bound{}
	}
	d.covered[g.column] = bound{*covered, time.Now()}
}
