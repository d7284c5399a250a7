package topology

import (
	"cmp"
	"fmt"
	"slices"
)

// A failing server leaves in two steps in format 2. First it is Down and Holds its share: copies of rows go to the
// others, and its plain keys stay. Only a dead server that is Disposable is then given up, and the others take its
// share. Format 1 has the two as one step.

// unknownRun stands in Cache.GivenUp for a process whose run_id is not known.
const unknownRun = "unknown"

// Process is what a cache server said of itself when it was taken in.
type Process struct {
	RunID  string
	ReplID string
	Kept   KeepReason
	// Unadopted: it came with keys that it does not own.
	Unadopted bool
	// ReadOnly: it serves reads, and refuses writes for now.
	ReadOnly bool
}

func processes(runIDs map[string]string) map[string]Process {
	out := make(map[string]Process, len(runIDs))
	for name, runID := range runIDs {
		out[name] = Process{RunID: runID}
	}
	return out
}

// take makes p the process of a server, under a new generation.
func (c *Content) take(s *Cache, p Process) {
	s.RunID, s.Gen = p.RunID, c.Epoch
	if c.Format < Format2 {
		return
	}
	s.ReplID, s.Holds, s.GivenUp, s.Taken = p.ReplID, false, "", 0
	c.Unadopted = c.Unadopted || p.Unadopted
	s.Kept = cmp.Or(s.Kept, p.Kept)
}

// MarkDown takes dead servers out of use. It stops at half of the weight: servers beyond that stay, in the
// order of their names, since then it is more likely the network that is broken. For the same reason it gives no share
// up while Bypass has more than half down.
func MarkDown(t *Topology, names []string) (*Topology, error) { return TakeOut(t, names, names) }

// TakeOut is MarkDown for servers that fail, of which only some are known to be dead.
func TakeOut(t *Topology, failing, dead []string) (*Topology, error) {
	marked, err := t.mayGoDown(failing)
	if err != nil {
		return nil, err
	}
	return t.nextRenewing(func(next *Content) (renewed []string) {
		for i := range next.Caches {
			c := &next.Caches[i]
			giveUp := slices.Contains(dead, c.Name) && (t.Format() == Format1 || !t.KeepsPlainKeys(&t.Caches[i]))
			switch {
			case !marked[c.Name]:
			case t.Format() == Format1:
				if giveUp {
					if c.RunID = ""; c.State == Active {
						c.State = Down
					}
				}
			case c.State == Draining && !t.HandsOverFrom(c.Name) && !next.hasDatabase(c.Name):
				c.RunID = "" // it has nothing left
			case giveUp:
				next.giveUp(c)
			case c.State != Draining:
				c.State, c.Holds = Down, true
			case t.hasFormerCopies(c.Name):
				c.Taken, c.Gen, renewed = cmp.Or(c.Taken, c.Gen), next.Epoch, append(renewed, c.Name)
			}
		}
		return renewed
	})
}

// mayGoDown picks those of the servers that are in use and may leave.
func (t *Topology) mayGoDown(names []string) (map[string]bool, error) {
	var total, down uint64
	for _, c := range t.Caches {
		switch c.State {
		case Down:
			down += uint64(c.Weight)
			total += uint64(c.Weight)
		case Active:
			total += uint64(c.Weight)
		}
	}
	marked := map[string]bool{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		i := t.CacheIndex(name)
		if i < 0 {
			return nil, unknownCache(name)
		}
		switch c := t.Caches[i]; {
		case c.State == Draining && c.RunID != "", c.Holds && c.GivenUp == "" && 2*down <= total:
			marked[name] = true
		case c.State == Active && 2*(down+uint64(c.Weight)) <= total:
			down += uint64(c.Weight)
			marked[name] = true
		}
	}
	return marked, nil
}

// giveUp ends all use of a server's process. While there are hand-overs the placement of plain keys stands still, so
// the server holds its share until Conclude.
func (c *Content) giveUp(s *Cache) {
	s.GivenUp = cmp.Or(s.GivenUp, s.RunID, unknownRun)
	held := s.State == Active || s.Holds
	if s.RunID = ""; held {
		s.State, s.Holds = Down, len(c.Handovers) > 0
	}
}

// LoseCache forgets a server with whatever plain keys and whole databases it holds.
// The caller has made sure that it fails.
func LoseCache(t *Topology, name string) (*Topology, error) {
	i := t.CacheIndex(name)
	switch {
	case i < 0:
		return nil, unknownCache(name)
	case t.content.pool() != nil && t.Caches[i].holdsShare():
		return nil, t.awayWithKeys(name)
	case len(t.Handovers) == 0 || t.Caches[i].State == Joining && !t.content.movesDatabase(name):
		return t.next(func(next *Content) { next.Caches = slices.Delete(next.Caches, i, i+1) })
	case t.Format() == Format1:
		return nil, t.settledFirst()
	}
	return t.next(func(next *Content) {
		next.giveUp(&next.Caches[i])
		next.Caches[i].Leaving = true
	})
}

// AdoptRuns lets new incarnations of active cache servers (name -> run_id) be used; see Readmit.
func AdoptRuns(t *Topology, met map[string]string) (*Topology, error) {
	fresh := processes(met)
	for name, p := range fresh {
		if i := t.CacheIndex(name); i >= 0 && p.RunID != "" && (t.Caches[i].State != Active || t.Caches[i].RunID == p.RunID) {
			delete(fresh, name)
		}
	}
	return Readmit(t, fresh)
}

// InUse reports whether plain keys are looked for on a server: it has a share, keys to hand over, or a whole database.
//
// A server whose share was given up is in use again as soon as it is joining, if it has a whole database. Readmit then
// lets it serve that database, which must not wait until the ring can be changed.
func (t *Topology) InUse(c *Cache) bool {
	if c.GivenUp != "" {
		return c.State != Down && !c.Leaving && !t.HandsOverFrom(c.Name) && t.content.hasDatabase(c.Name)
	}
	return c.State == Active || c.Holds || t.Format() >= Format2 && t.HandsOverFrom(c.Name) || t.content.hasDatabase(c.Name)
}

// Readmit gives servers in use a new generation, because their data may have been replaced: by a restart, a resync,
// or another server at the address. No copy of a row that they had is read again (promise P3). One that is down
// becomes active; one that is another's twin is left as it is. One that is ReadOnly can cache no rows, so in a cluster
// with shards it is down and holds its share.
//
// Each shard goes through the phase shard.Preparing with it: rows whose generation has changed are kept out of the
// cache until no sidecar can be using the earlier one any more (it may live on behind an old connection).
func Readmit(t *Topology, met map[string]Process) (*Topology, error) {
	for name, p := range met {
		if t.CacheIndex(name) < 0 {
			return nil, unknownCache(name)
		}
		if p.RunID == "" {
			return nil, fmt.Errorf("cache server %s: empty run_id", name)
		}
	}
	return t.nextRenewing(func(next *Content) (renewed []string) {
		for i := range next.Caches {
			c := &next.Caches[i]
			p, ok := met[c.Name]
			// Format 1 drops the hand-overs of a new process, unless that has kept its keys, as after a failover.
			handsOver := t.HandsOverFrom(c.Name) && t.Format() == Format1 && p.Kept != ""
			wanted := t.InUse(c) || handsOver || p.RunID == c.RunID
			if !ok || !wanted || twin(next.Caches, c.Name, p.RunID) != "" {
				continue
			}
			if p.RunID == cmp.Or(c.RunID, c.GivenUp) {
				renewed = append(renewed, c.Name)
			}
			if next.take(c, p); c.State == Down {
				c.State = Active
			}
			if p.ReadOnly && c.State == Active && len(next.Shards) > 0 && next.Format >= Format2 {
				c.State, c.Holds = Down, true
			}
			for n := range next.Handovers {
				if h := &next.Handovers[n]; h.From == c.Name && (handsOver || next.Format >= Format2) {
					h.RunID = p.RunID
				}
			}
		}
		return renewed
	})
}

func (t *Topology) hasFormerCopies(name string) bool {
	f := t.content.Former
	return f != nil && slices.ContainsFunc(f.Caches, func(c Cache) bool { return c.Name == name && c.RunID != "" })
}

// nextRenewing is next for a change that gives servers a new generation under the same run_id, and returns their
// names. Former then names no process for them, so that no sidecar of any format takes their copies over.
func (t *Topology) nextRenewing(change func(next *Content) (renewed []string)) (*Topology, error) {
	var renewed []string
	next, err := t.next(func(next *Content) { renewed = change(next) })
	if err != nil || len(renewed) == 0 || next.content.Former == nil {
		return next, err
	}
	c := next.Content()
	former := *c.Former
	former.Caches = slices.Clone(former.Caches)
	for i := range former.Caches {
		if slices.Contains(renewed, former.Caches[i].Name) {
			former.Caches[i].RunID = ""
		}
	}
	c.Former = &former
	return newBeside(c, t, next)
}
