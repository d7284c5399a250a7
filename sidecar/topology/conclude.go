package topology

import (
	"slices"

	"ringside/internal/each"
	"ringside/ring"
)

// In format 2 the placement of plain keys never changes under a hand-over: its driver has put copies on the new
// owners, and only it knows whether they count. What needs another placement meanwhile (Cancel, a server that is
// given up) makes the topology Ending. The drivers then cancel or complete their hand-overs and clean up, and Conclude
// makes the next placement from where the keys are.

// Undo is how a server stood before the planned change that is being carried out.
type Undo struct {
	Name   string `json:"name"`
	Weight uint32 `json:"weight"`
	State  State  `json:"state"` // empty: the change has added it
}

func (c *Content) remember(s *Cache) {
	if c.Format < Format2 {
		return
	}
	was := Undo{Name: s.Name, Weight: s.Weight, State: s.State}
	if s.State == Joining && s.Gen == 0 {
		was.State = ""
	}
	c.Undo = append(c.Undo, was)
}

// Outcome is how the driver of a hand-over has ended it.
type Outcome struct {
	Handover
	Cancelled bool   // the keys are still on the source, and their copies are gone
	Strays    Strays // on the source, if the hand-over was completed
	Dropped   int64  // keys that went down with their new owner after the switch
}

// Loss is a hand-over of format 2 that has lost keys, or a server whose whole databases an operator has given up:
// then Since is Epoch.
type Loss struct {
	From  string `json:"from"`
	Since uint64 `json:"since"`
	Epoch uint64 `json:"epoch"`          // that concluded it
	Keys  int64  `json:"keys,omitempty"` // that went down with their new owner; 0: the source went down
}

// keptLosses bounds Topology.Losses.
const keptLosses = 16

// Losses returns the last few, the oldest first. The topology records them because only the sidecar that concludes a
// hand-over is sure to know its outcome, and an operator may be waiting at any other one.
func (t *Topology) Losses() []Loss { return slices.Clone(t.content.Losses) }

func (t *Topology) noteLosses(next *Content, ended map[Handover]Outcome) {
	if t.Format() < Format2 {
		return
	}
	for _, h := range t.Handovers {
		if o := ended[h]; o.Dropped > 0 || o.Cancelled && t.Caches[t.CacheIndex(h.From)].GivenUp != "" {
			next.noteLoss(Loss{From: h.From, Since: h.Since, Epoch: next.Epoch, Keys: o.Dropped})
		}
	}
}

func (c *Content) noteLoss(l Loss) {
	c.Losses = each.AppendNew(c.Losses, l)
	c.Losses = c.Losses[max(0, len(c.Losses)-keptLosses):]
}

// HandsOverFrom reports whether a server is the source of a hand-over.
func (t *Topology) HandsOverFrom(name string) bool {
	return slices.ContainsFunc(t.Handovers, func(h Handover) bool { return h.From == name })
}

// Cancelling reports whether the change that is being carried out is to be taken back.
func (t *Topology) Cancelling() bool { return t.content.Cancel }

// Ending reports whether the drivers are to end their hand-overs as soon as they can.
func (t *Topology) Ending() bool {
	return t.content.Cancel || slices.ContainsFunc(t.Caches, func(c Cache) bool {
		return c.GivenUp != "" && (c.Holds || c.Leaving || t.HandsOverFrom(c.Name))
	})
}

// Cancel has the planned change taken back that is being carried out. If there is none, it forgets the servers that
// were added and have not joined.
func Cancel(t *Topology) (*Topology, error) {
	if err := t.needsFormat2("taking a change back"); err != nil {
		return nil, err
	}
	added := func(c Cache) bool { return c.State == Joining && c.Gen == 0 && !t.content.hasDatabase(c.Name) }
	switch {
	case len(t.content.Undo) > 0 || len(t.content.UndoDatabases) > 0 || t.content.pool().Moving():
		return t.next(func(next *Content) { next.Cancel = true })
	case slices.ContainsFunc(t.Caches, added):
		return t.next(func(next *Content) { next.Caches = slices.DeleteFunc(next.Caches, added) })
	}
	return nil, refuse("no change of the cache servers is being carried out that could be taken back")
}

// Finish ends what has been carried out: the hand-overs given, and, when rows is set, that of rows, for which all
// shards must be in phase shard.Done of an epoch of t's placement.
func Finish(t *Topology, carried []Handover, rows bool) (*Topology, error) {
	outcomes := make([]Outcome, len(carried))
	for i, h := range carried {
		outcomes[i].Handover = h
	}
	return Conclude(t, outcomes, rows)
}

// Conclude is Finish for hand-overs that may have been cancelled. Keys that are not on their owner then get a new
// hand-over. An Ending topology is concluded only with the outcomes of all its hand-overs.
func Conclude(t *Topology, outcomes []Outcome, rows bool) (*Topology, error) {
	ended := map[Handover]Outcome{}
	cancelled := false
	for _, o := range outcomes {
		if slices.Contains(t.Handovers, o.Handover) {
			ended[o.Handover], cancelled = o, cancelled || o.Cancelled
		}
	}
	if t.Ending() && len(ended) < len(t.Handovers) {
		return t, nil
	}
	return t.nextFrom(func(i int) bool { return ended[t.Handovers[i]].Cancelled }, func(next *Content) {
		t.noteLosses(next, ended)
		t.dropHandovers(next, ended)
		next.concludePool(ended, !t.Ending())
		switch {
		case t.Ending():
			next.end()
		case (rows || next.Former == nil) && !cancelled && len(next.Handovers) == 0:
			next.Former = nil
			next.Caches = slices.DeleteFunc(next.Caches, func(c Cache) bool {
				return c.Leaving && c.Strays.Count == 0 && !next.isAssigned(c.Name)
			})
			for i := range next.Caches {
				next.Caches[i].Leaving = false
			}
		}
	})
}

func (t *Topology) dropHandovers(next *Content, ended map[Handover]Outcome) {
	if len(ended) == 0 {
		return
	}
	number := make([]uint64, len(t.Handovers)+1) // old number -> new
	next.Handovers = nil
	for i, h := range t.Handovers {
		switch o, ok := ended[h]; {
		case !ok:
			next.Handovers = append(next.Handovers, h)
			number[i+1] = uint64(len(next.Handovers))
		case !o.Cancelled && next.Format >= Format2:
			next.Caches[indexOf(next.Caches, h.From)].Strays = o.Strays
		}
	}
	handing := make([]uint64, ring.Vnodes)
	for v := range handing {
		handing[v] = number[t.handing.at(uint16(v))]
	}
	next.Handing = Each(handing)
}

// end applies what has waited for the hand-overs to end.
func (c *Content) end() {
	c.Caches = slices.DeleteFunc(c.Caches, func(s Cache) bool { return s.GivenUp != "" && s.Leaving })
	for i := range c.Caches {
		if s := &c.Caches[i]; s.GivenUp != "" {
			s.Holds = false
		}
	}
	if !c.Cancel {
		return
	}
	undone := slices.Clone(c.Caches)
	for _, was := range c.Undo {
		if i := indexOf(undone, was.Name); i >= 0 {
			undone[i].undo(was)
			undone[i].Leaving = undone[i].Leaving && !c.isAssigned(was.Name)
		}
	}
	// The servers that the keys came from may have been given up meanwhile.
	if slices.ContainsFunc(undone, func(s Cache) bool { return s.holdsShare() }) {
		c.Caches = undone
	}
	c.undoDatabases()
	c.Undo, c.Cancel = nil, false
}

func (c *Cache) undo(was Undo) {
	c.Weight, c.Leaving = was.Weight, false
	switch {
	case was.State != Active:
		c.State, c.Holds, c.Leaving = Draining, false, was.State == ""
	case c.State == Draining && c.RunID == "":
		c.State = Joining
	case c.State == Draining:
		c.State = Active
	}
}
