package topology

import (
	"fmt"
	"slices"
	"time"

	"ringside/internal/nearcache"
)

// Near is the record of a nearcache.Setting. Every writer must wait as long as any reader's lease, and sidecars hear
// of a topology at different times. So a change takes two epochs: SetNear raises Writes or lowers Reads, and SettleNear
// gives both the new lease once no sidecar acts by a topology from before Since.
//
// A record that is off stays, so that a configuration file does not turn it on again.
type Near struct {
	nearcache.Setting
	Reads  time.Duration `json:"reads"`  // the lease that readers use; never above Writes
	Writes time.Duration `json:"writes"` // how long writers wait
	Since  uint64        `json:"since"`  // the epoch in which Lease was set
}

// Settled reports whether readers and writers both use the wanted lease.
func (n Near) Settled() bool { return n.Reads == n.Lease && n.Writes == n.Lease }

// Near returns the records, oldest first. They are shared: read only.
func (t *Topology) Near() []Near { return t.content.Near }

// NearOf returns the record of some keys, and whether there is one. It does not allocate.
func (t *Topology) NearOf(keys nearcache.Keys) (Near, bool) {
	for i := range t.content.Near {
		if n := &t.content.Near[i]; n.Keys == keys {
			return *n, true
		}
	}
	return Near{}, false
}

// NearUnsettled returns the latest Since of the records of a kind that are not settled, or 0.
func (t *Topology) NearUnsettled(kind nearcache.Kind) (since uint64) {
	for _, n := range t.content.Near {
		if n.Kind() == kind && !n.Settled() {
			since = max(since, n.Since)
		}
	}
	return since
}

// SetNear begins to change the lease of some keys. It returns t if they have that lease already.
func SetNear(t *Topology, s nearcache.Setting) (*Topology, error) {
	if err := t.needsFormat2("the near cache"); err != nil {
		return nil, err
	}
	was, known := t.NearOf(s.Keys)
	if !known && s.Lease == 0 {
		return nil, &Refusal{Unknown: true, Reason: fmt.Sprintf("%v is not near: see `ringside near list`", s.Keys)}
	}
	if was.Lease == s.Lease {
		return t, nil
	}
	records := slices.DeleteFunc(slices.Clone(t.Near()), func(n Near) bool { return n.Keys == s.Keys })
	if len(records) >= nearcache.MaxSettings {
		off := slices.IndexFunc(records, func(n Near) bool { return n.Writes == 0 })
		if off < 0 {
			return nil, refuse("at most %d keyspaces and prefixes can be near: turn one off first", nearcache.MaxSettings)
		}
		records = slices.Delete(records, off, off+1)
	}
	return t.next(func(next *Content) {
		next.Near = append(records, Near{
			Setting: s, Reads: min(was.Reads, s.Lease), Writes: max(was.Writes, s.Lease), Since: next.Epoch,
		})
	})
}

// SettleNear completes the changes of a kind up to an epoch. No sidecar may act by a topology before that any more.
func SettleNear(t *Topology, kind nearcache.Kind, upTo uint64) (*Topology, error) {
	return t.next(func(next *Content) {
		for i := range next.Near {
			if n := &next.Near[i]; n.Kind() == kind && n.Since <= upTo {
				n.Reads, n.Writes = n.Lease, n.Lease
			}
		}
	})
}

// FoundNear gives a catalog's first topology its settings. They are settled at once, since no writer precedes them.
func FoundNear(t *Topology, settings []nearcache.Setting) (*Topology, error) {
	if len(settings) == 0 || t.Epoch > 1 || t.Format() < Format2 {
		return t, nil
	}
	c := t.Content()
	for _, s := range settings {
		c.Near = append(c.Near, Near{Setting: s, Reads: s.Lease, Writes: s.Lease, Since: t.Epoch})
	}
	return newBeside(c, t)
}

func (c Content) checkNear() error {
	for _, n := range c.Near {
		if (n.Keyspace == "") == (n.Prefix == "") || n.Reads < 0 || n.Reads > n.Lease || n.Lease > n.Writes {
			return fmt.Errorf("the near cache's record of %v is broken", n.Keys)
		}
	}
	return nil
}
