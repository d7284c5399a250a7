package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/enrolment"
)

// Refusal says why a change makes no sense in the state that the cluster is in. Nothing was changed.
type Refusal struct {
	Unknown bool // it names something that is not there
	Reason  string
}

func (e *Refusal) Error() string { return e.Reason }

// Refusef returns a *Refusal with the formatted reason.
func Refusef(format string, args ...any) error { return refuse(format, args...) }

func refuse(format string, args ...any) error { return &Refusal{Reason: fmt.Sprintf(format, args...)} }

// The functions below are the life cycle of cache servers:
//
//	AddCache -> joining --Activate--> active <--WeighCache/DrainCache--> draining --RemoveCache--> gone
//	                       ^             |
//	                       |          MarkDown
//	                       +--Rejoin-- down --Readmit, if it holds its share--> active
//
// Each makes the next topology from t, or returns t itself when there is nothing to change. They are pure; who commits the result, by
// compare-and-swap, decides outside. What a change takes from a server that can still be reached is handed over: the next topology names
// the placement before it (Former) and the servers that may still hold plain keys (Handovers).

// AddCache lets a new server join. It owns nothing until it is activated.
func AddCache(t *Topology, c Cache) (*Topology, error) {
	if c.Name == "" || c.Addr == "" {
		return nil, refuse("a cache server needs a name and an address")
	}
	for _, other := range t.Caches {
		switch {
		case other.Name == c.Name:
			return nil, refuse("there is a cache server %s already (%s, at %s)", c.Name, other.State, other.Addr)
		case other.Addr == c.Addr:
			return nil, refuse("cache server %s has the address %s already", other.Name, c.Addr)
		}
	}
	if err := cmp.Or(t.adoptedFirst(), t.presentFor(&c)); err != nil {
		return nil, err
	}
	if c.PlainKeys.stored() != "" {
		if err := t.needsFormat2("a mode for plain keys"); err != nil {
			return nil, err
		}
	}
	return t.next(func(next *Content) {
		next.Caches = append(next.Caches, Cache{Name: c.Name, Addr: c.Addr, Weight: c.Weight, State: Joining, PlainKeys: c.PlainKeys.stored()})
	})
}

// Twin returns the name of another server that is known by this run_id, empty if there is none: then two names lead to one server. Whatever is carried
// from one of them to the other would be taken from both.
func (t *Topology) Twin(name, runID string) string { return twin(t.Caches, name, runID) }

func twin(caches []Cache, name, runID string) string {
	c, _ := each.Find(caches, func(c Cache) bool { return runID != "" && c.Name != name && c.RunID == runID })
	return c.Name
}

// Activate gives servers that are joining (name -> run_id of the process that was made ready) their share of the ring. One that is another's twin
// is left as it is.
func Activate(t *Topology, ready map[string]string) (*Topology, error) {
	return Join(t, processes(ready))
}

// Join is Activate with all that the servers said of themselves.
func Join(t *Topology, ready map[string]Process) (*Topology, error) {
	for name, p := range ready {
		i := t.CacheIndex(name)
		switch {
		case i < 0:
			return nil, unknownCache(name)
		case t.Caches[i].State != Joining:
			return nil, refuse("cache server %s is %s, not joining", name, t.Caches[i].State)
		case p.RunID == "":
			return nil, refuse("cache server %s: empty run_id", name)
		}
	}
	if len(ready) == 0 {
		return t, nil
	}
	for name := range ready {
		if err := t.MayJoin(&t.Caches[t.CacheIndex(name)]); err != nil {
			return nil, err
		}
	}
	return t.next(func(next *Content) {
		for i := range next.Caches {
			c := &next.Caches[i]
			if p, ok := ready[c.Name]; ok && twin(next.Caches, c.Name, p.RunID) == "" {
				next.remember(c)
				next.take(c, p)
				c.State = Active
			}
		}
	})
}

// DrainCache takes all that a server owns from it, so that it can be removed. One that is down does not come back by itself.
func DrainCache(t *Topology, name string) (*Topology, error) { return DrainCacheAmong(t, name, nil) }

// DrainCacheAmong is DrainCache with the offers by which ServerFor chooses where the server's whole databases go.
func DrainCacheAmong(t *Topology, name string, offers map[string]Offer) (*Topology, error) {
	i := t.CacheIndex(name)
	if i < 0 {
		return nil, unknownCache(name)
	}
	if t.content.isAssigned(name) {
		if err := t.othersServe(name); err != nil {
			return nil, err
		}
		return t.evacuate(i, offers, false)
	}
	switch t.Caches[i].State {
	case Draining:
		return t, nil
	case Joining:
		return nil, refuse("cache server %s is still joining and owns nothing: remove it", name)
	case Down:
		if t.holdsPlainKeys(&t.Caches[i]) {
			return nil, t.awayWithKeys(name)
		}
		if t.HandsOverFrom(name) {
			return nil, t.settledFirst()
		}
		return t.next(func(next *Content) {
			c := &next.Caches[i]
			c.State, c.RunID, c.Holds = Draining, "", false
		})
	}
	if err := t.othersServe(name); err != nil {
		return nil, err
	}
	if err := t.MayCarry(); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) {
		next.remember(&next.Caches[i])
		next.Caches[i].State = Draining
	})
}

// WeighCache gives a server another weight; 0 takes all its vnodes from it, but no whole database.
// A server that is draining becomes active again.
func WeighCache(t *Topology, name string, weight uint32) (*Topology, error) {
	i := t.CacheIndex(name)
	if i < 0 {
		return nil, unknownCache(name)
	}
	c := t.Caches[i]
	if c.Weight == weight && c.State != Draining {
		return t, nil
	}
	if weight == 0 && c.State == Active {
		if err := t.othersServe(name); err != nil {
			return nil, err
		}
	}
	if c.Holds {
		return nil, t.awayWithKeys(name)
	}
	moves := c.State == Active || c.State == Draining
	if moves {
		if err := t.MayCarry(); err != nil {
			return nil, err
		}
	}
	return t.next(func(next *Content) {
		c := &next.Caches[i]
		if moves {
			next.remember(c)
		}
		c.Weight = weight
		switch {
		case c.State == Draining && c.RunID == "":
			c.State = Joining // it went down meanwhile: it has to be made ready
		case c.State == Draining:
			c.State = Active
		}
	})
}

// RemoveCache forgets a server that owns nothing and has nothing left to hand over: also an active one whose weight is 0.
// One that has only whole databases left is drained, and forgotten when they have moved.
func RemoveCache(t *Topology, name string) (*Topology, error) { return RemoveCacheAmong(t, name, nil) }

// RemoveCacheAmong is RemoveCache with offers, as for DrainCacheAmong.
func RemoveCacheAmong(t *Topology, name string, offers map[string]Offer) (*Topology, error) {
	i := t.CacheIndex(name)
	if i < 0 {
		return nil, unknownCache(name)
	}
	if c := &t.Caches[i]; c.State == Active && c.Weight > 0 {
		if t.content.pool() != nil {
			return nil, errPooled()
		}
		settled := t.settledFirst()
		if settled == nil {
			return nil, refuse("cache server %s is active: drain it first or, if it is gone for good, give its plain keys "+
				"up with --lose-keys", name)
		}
		return nil, refuse("cache server %s is active: drain it first; but %v", name, settled)
	}
	c := &t.Caches[i]
	if t.content.hasDatabase(name) {
		return t.evacuate(i, offers, true)
	}
	if t.holdsPlainKeys(c) {
		return nil, t.awayWithKeys(name)
	}
	if c.State != Joining {
		if err := cmp.Or(t.adoptedFirst(), t.settledFirst()); err != nil {
			return nil, err
		}
	}
	if c.Strays.Count > 0 {
		return nil, refuse("cache server %s still holds %d keys that it does not own (%s): carry them to their owners with "+
			"`ringside cache adopt`, or leave them behind with --lose-keys", name, c.Strays.Count, c.Strays.Names)
	}
	return t.next(func(next *Content) { next.Caches = slices.Delete(next.Caches, i, i+1) })
}

// Rejoin lets servers that are down, and answer again, join anew.
func Rejoin(t *Topology, names []string) (*Topology, error) {
	back := map[string]bool{}
	for _, name := range names {
		i := t.CacheIndex(name)
		if i < 0 {
			return nil, unknownCache(name)
		}
		back[name] = t.Caches[i].State == Down && !t.Caches[i].Holds && !t.Caches[i].Leaving
	}
	return t.next(func(next *Content) {
		for i := range next.Caches {
			if c := &next.Caches[i]; back[c.Name] {
				c.State = Joining
			}
		}
	})
}

// RaiseFlush makes all that is cached of a shard's rows useless: changes behind our back may have been missed. Each shard goes through the phase
// shard.Preparing with it, and the rows of the flushed one are kept out of the cache until nobody can be using what it was.
func RaiseFlush(t *Topology, shardName string) (*Topology, error) {
	if t.ShardIndex(shardName) < 0 {
		return nil, &Refusal{Unknown: true, Reason: fmt.Sprintf("there is no shard %s", shardName)}
	}
	return t.next(func(next *Content) {
		flush := t.flush.expand()
		for _, v := range t.Holding(shardName) {
			flush[v] = next.Epoch
		}
		next.Flush = Each(flush)
		next.flushResults()
		if shardName == t.Home() {
			next.flushHomeTables()
		} else if next.Format >= enrolment.KeyedFormat && len(next.Results.Tables) > 0 {
			next.Results.Remote = enrolment.RemoteFlush{Epoch: next.Epoch, Home: t.Results().HomeFlush()}
		}
	})
}

// beyond is the first epoch that no topology has: markers are compared on cache servers as floating-point numbers.
const beyond = 1 << 53

func unknownCache(name string) error {
	return &Refusal{Unknown: true, Reason: fmt.Sprintf("there is no cache server %s", name)}
}

// settledFirst refuses a planned change while another one is being carried out: a plain key is looked for in two places at most.
func (t *Topology) settledFirst() error {
	if !t.Changing() {
		return nil
	}
	from := each.Map(t.Handovers, func(h Handover) string { return h.From })
	what := "rows are being handed over"
	if len(from) > 0 {
		what = "keys are being carried over from " + strings.Join(from, ", ")
	}
	return refuse("another change is still being carried out (%s): wait until it is done", what)
}

func (t *Topology) othersServe(name string) error {
	for _, c := range t.Caches {
		if c.Name != name && c.State == Active && c.Weight > 0 {
			return nil
		}
	}
	return refuse("cache server %s is the last one that owns anything: add another one first", name)
}
