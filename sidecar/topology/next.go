package topology

import (
	"slices"

	"ringside/ring"
)

// next makes the topology of the next epoch by change, and works out what it hands over. It returns t when change
// changes nothing.
func (t *Topology) next(change func(next *Content)) (*Topology, error) {
	return t.nextFrom(func(int) bool { return false }, change)
}

// nextFrom is next where some of t's hand-overs, given by their index, were cancelled: their sources have the keys.
func (t *Topology) nextFrom(cancelled func(handover int) bool, change func(next *Content)) (*Topology, error) {
	holder := func(v uint16) string {
		if i := t.HandoverOf(v); i >= 0 && cancelled(i) {
			return t.Handovers[i].From
		}
		return t.plainOwnerName(v)
	}
	databaseHolders := t.databaseHolders(cancelled)
	c := t.Content()
	c.Epoch = t.Epoch + 1
	change(&c)
	c.keepOnlyServer()
	c.settleDatabases(databaseHolders)
	same := c.clone()
	same.Epoch = t.Epoch
	if _, digest := same.encode(); digest == t.digest {
		return t, nil
	}
	next, err := newBeside(c, t)
	if err != nil {
		return nil, err
	}
	moved := false
	appointed := t.appointed.expand()
	handing := newHanding(next)
	holders := map[string]bool{}
	for v := range ring.Vnodes {
		v := uint16(v)
		if t.ownerName(v) != next.ownerName(v) {
			appointed[v], moved = c.Epoch, true
		}
		is := next.plainOwnerName(v)
		moved = moved || t.Generation(v) != next.Generation(v) || t.plainOwnerName(v) != is
		holders[holder(v)] = true
		handing.vnode(v, holder(v), is)
	}
	handing.recountStrays()
	if moved {
		c = next.Content()
		c.Appointed = Each(appointed)
		c.Former = &Former{Epoch: t.Epoch, Caches: formerCaches(t.content.Caches, holders), Appointed: t.content.Appointed}
		if whole := t.content.database(0).Server; holders[whole] {
			c.Former.Database0 = whole
		}
	}
	c.Databases = handing.databases(databaseHolders)
	if c.Handovers, c.Handing = handing.result(); c.Former == nil && len(c.Handovers) == 0 {
		c.Undo, c.UndoDatabases, c.Cancel = nil, nil, false
	}
	return newBeside(c, t, next)
}

// formerCaches returns the servers as Former records them. One that was given up before any hand-over to it had
// switched has taken no plain keys with it, so it counts as holding none: else they would be Lost, and be refused.
func formerCaches(caches []Cache, holders map[string]bool) []Cache {
	caches = slices.Clone(caches)
	for i := range caches {
		if c := &caches[i]; c.GivenUp != "" && !holders[c.Name] {
			c.Holds = false
		}
	}
	return caches
}

func (t *Topology) ownerName(vnode uint16) string      { return t.nameAt(t.cacheOf[vnode]) }
func (t *Topology) plainOwnerName(vnode uint16) string { return t.nameAt(t.plainOf[vnode]) }

func (t *Topology) nameAt(i uint16) string {
	if i == ring.None {
		return ""
	}
	return t.Caches[i].Name
}

// newHanding begins to work out from which servers plain keys are carried over in next.
func newHanding(next *Topology) *handingOver {
	h := &handingOver{next: next, number: make(map[string]uint64), of: make([]uint64, ring.Vnodes)}
	kept := make([]uint64, len(next.Handovers)+1)
	for i, old := range next.Handovers {
		// One whose source was lost has nothing to hand over. In format 2 its copies are still to be discarded.
		at := next.CacheIndex(old.From)
		if next.Format() >= Format2 || at >= 0 && next.Caches[at].RunID == old.RunID && next.Caches[at].State != Down {
			h.list = append(h.list, old)
			kept[i+1] = uint64(len(h.list))
		}
	}
	for v := range h.of {
		h.of[v] = kept[next.handing.at(uint16(v))]
	}
	return h
}

type handingOver struct {
	next   *Topology
	list   []Handover
	number map[string]uint64 // of the hand-over that began now, by server
	of     []uint64          // by vnode: number of its hand-over, from 1; 0: none
}

// vnode takes note of who owned a vnode and who does now. Of two hand-overs of one vnode the later one counts.
func (h *handingOver) vnode(v uint16, was, is string) {
	if n := h.of[v]; n != 0 && h.list[n-1].From == is {
		h.of[v] = 0 // it is back where its keys are
	}
	if was == is || was == "" {
		return
	}
	at := h.next.CacheIndex(was)
	if at < 0 {
		return
	}
	c := &h.next.Caches[at]
	if c.RunID == "" {
		return // lost
	}
	h.of[v] = h.from(c)
}

// from returns the number of the hand-over from a server that begins now, and adds it if it is not there yet.
func (h *handingOver) from(c *Cache) uint64 {
	if h.number[c.Name] == 0 {
		h.list = append(h.list, Handover{From: c.Name, RunID: c.RunID, Since: h.next.Epoch})
		h.number[c.Name] = uint64(len(h.list))
	}
	return h.number[c.Name]
}

// recountStrays gives each server that has strays, and gets vnodes now, a hand-over of no vnodes. Some of the strays
// may be its own from now on, and the driver of a hand-over counts them anew.
func (h *handingOver) recountStrays() {
	for v, n := range h.of {
		owner := h.next.plainOf[v]
		if n == 0 || h.list[n-1].Since != h.next.Epoch || owner == ring.None {
			continue
		}
		if c := &h.next.Caches[owner]; c.Strays.Count > 0 && c.RunID != "" {
			h.from(c)
		}
	}
}

func (h *handingOver) result() ([]Handover, PerVnode) {
	if len(h.list) == 0 {
		return nil, PerVnode{}
	}
	return h.list, Each(h.of)
}
