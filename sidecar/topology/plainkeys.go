package topology

import (
	"cmp"
	"slices"
)

// Mode says what the failure of a cache server means for its plain keys.
type Mode string

// The modes.
const (
	// Auto is Keep for a server with a KeepReason, else Disposable. A topology stores it as the empty string.
	Auto Mode = "auto"
	// Keep: the server's plain keys give errors while it is away, and it is never emptied.
	Keep Mode = "keep"
	// Disposable: the others take over the share of a dead server, and it is emptied before it is used again.
	Disposable Mode = "disposable"
)

// Valid reports whether m is one of the modes.
func (m Mode) Valid() bool { return m == Auto || m == Keep || m == Disposable }

func (m Mode) stored() Mode {
	if m == Auto {
		return ""
	}
	return m
}

// KeepReason is why Auto keeps the plain keys of a server. Once recorded it stays.
type KeepReason string

// The reasons. The last three are never recorded: they pass.
const (
	CameWithKeys KeepReason = "came with keys"
	HasAOF       KeepReason = "has AOF"
	HasReplicas  KeepReason = "has replicas"
	OnlyServer   KeepReason = "is the only server"
	NoHandover   KeepReason = "cannot hand over"
	NotMet       KeepReason = "was not met yet"
	NotAdopted   KeepReason = "keys wait for adoption"
	HasDatabase  KeepReason = "has a whole database"
)

// ModeOf returns Keep or Disposable: what counts for a server now. The reason is empty where an operator chose.
func (t *Topology) ModeOf(c *Cache) (Mode, KeepReason) {
	switch {
	case c.PlainKeys == Keep:
		return Keep, ""
	case t.keptForDatabase(c):
		return Keep, HasDatabase
	case t.content.Unadopted:
		return Keep, NotAdopted
	case c.PlainKeys == Disposable:
		return Disposable, ""
	case c.Kept != "":
		return Keep, c.Kept
	case c.Gen == 0 && c.GivenUp == "" && t.Format() >= Format2:
		return Keep, NotMet
	case c.holdsShare() && !t.othersHold(c.Name):
		return Keep, OnlyServer
	}
	return Disposable, ""
}

// KeepsPlainKeys reports whether a server's mode is Keep.
func (t *Topology) KeepsPlainKeys(c *Cache) bool {
	mode, _ := t.ModeOf(c)
	return mode == Keep
}

// keepOnlyServer records that a cluster has one server: no other one could serve its share.
func (c *Content) keepOnlyServer() {
	if c.Format >= Format2 && len(c.Caches) == 1 && c.Caches[0].Kept == "" {
		c.Caches[0].Kept = OnlyServer
	}
}

// Reachable reports whether the topology names a process of the server to which plain keys may be sent.
func (c *Cache) Reachable() bool { return c.RunID != "" && (c.State != Down || c.Holds) }

// present reports whether the topology names a process of the server that is not known to fail.
func (c *Cache) present() bool { return c.RunID != "" && c.State != Down }

// holdsPlainKeys reports whether keys of database 0 are placed on a server.
func (t *Topology) holdsPlainKeys(c *Cache) bool {
	if whole := t.content.database(0).Server; whole != "" {
		return c.Name == whole
	}
	return c.holdsShare()
}

// holdsShare reports whether the server has a share of database 0 while that is spread.
func (c *Cache) holdsShare() bool { return c.Weight > 0 && (c.State == Active || c.Holds) }

func (t *Topology) othersHold(name string) bool {
	return slices.ContainsFunc(t.Caches, func(c Cache) bool { return c.Name != name && c.holdsShare() })
}

// Superseded reports whether other servers have served the server's share since it did: what it has is outdated.
// Format 1 does not record it, and there every server that joins anew counts so.
func (c *Cache) Superseded(format int) bool {
	if format == Format1 {
		return c.Gen > 0 && c.RunID == ""
	}
	return c.GivenUp != ""
}

// SameCopies reports whether the copies of rows that c held still count by later, the same server in a later topology.
func (c *Cache) SameCopies(later *Cache) bool {
	return later.RunID == c.RunID && later.Gen == c.Gen && (later.State != Down || c.State == Down)
}

// PlainOf returns the index in Caches of the server that owns the plain keys of a vnode, or ring.None. It differs from
// CacheOf, the place of copies of rows, while a server that is down holds its share, or database 0 is whole.
func (t *Topology) PlainOf(vnode uint16) uint16 { return t.plainOf[vnode] }

// PlainTable is PlainOf for all vnodes. It is shared: read only.
func (t *Topology) PlainTable() []uint16 { return t.plainOf }

// asPlainOwners returns the servers as plain keys are placed on them.
func asPlainOwners(caches []Cache) []Cache {
	out := slices.Clone(caches)
	for i := range out {
		if out[i].Holds {
			out[i].State = Active
		}
	}
	return out
}

func anyHolds(caches []Cache) bool {
	return slices.ContainsFunc(caches, func(c Cache) bool { return c.Holds })
}

// SetPlainKeys gives a server a mode.
func SetPlainKeys(t *Topology, name string, mode Mode) (*Topology, error) {
	i := t.CacheIndex(name)
	if i < 0 {
		return nil, unknownCache(name)
	}
	if err := t.needsFormat2("a mode for plain keys"); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) { next.Caches[i].PlainKeys = mode.stored() })
}

// NoteKept records why Auto keeps the plain keys of servers, for those that have no reason yet.
func NoteKept(t *Topology, reasons map[string]KeepReason) (*Topology, error) {
	if t.Format() < Format2 {
		return t, nil
	}
	return t.next(func(next *Content) {
		for i := range next.Caches {
			if c := &next.Caches[i]; c.Kept == "" {
				c.Kept = reasons[c.Name]
			}
		}
	})
}

// Unadopted reports whether keys may lie on servers that do not own them, which holds up changes of the ring.
func (t *Topology) Unadopted() bool { return t.content.Unadopted }

// BeginAdoption holds the ring still, so that keys can be carried to their owners.
func BeginAdoption(t *Topology) (*Topology, error) {
	if err := t.needsFormat2("adopting keys"); err != nil {
		return nil, err
	}
	if len(t.Handovers) > 0 {
		return nil, t.settledFirst()
	}
	if err := t.allPresent(); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) { next.Unadopted = true })
}

// EndAdoption lets the ring change again. left is what stayed on each server, by its name. Where a pool of
// twemproxy places the keys, it begins the hand-overs that take them onto the ring, and the ring may change after
// those.
func EndAdoption(t *Topology, left map[string]Strays) (*Topology, error) {
	if t.content.pool() != nil {
		if err := cmp.Or(t.allPresent(), t.settledFirst()); err != nil {
			return nil, err
		}
	}
	return t.next(func(next *Content) {
		next.Unadopted, next.RingLost = next.pool() != nil, false
		if next.pool() != nil {
			next.leavePool()
		}
		for i := range next.Caches {
			next.Caches[i].Strays = left[next.Caches[i].Name]
		}
	})
}

// Strays are keys on a server that does not own them. No client can read them through ringside, and only an operator
// has them deleted.
type Strays struct {
	Count int64  `json:"count"`
	Names string `json:"names"` // the first few, quoted
}

// MayCarry says why a change that moves plain keys cannot begin now; nil: it can.
func (t *Topology) MayCarry() error {
	if err := t.adoptedFirst(); err != nil {
		return err
	}
	if err := t.settledFirst(); err != nil {
		return err
	}
	return t.allPresent()
}

func (t *Topology) adoptedFirst() error {
	if !t.content.Unadopted {
		return nil
	}
	if t.content.pool() != nil {
		return errPooled()
	}
	return refuse("keys lie on cache servers that do not own them: carry them to their owners with " +
		"`ringside cache adopt`, or delete them with `ringside cache adopt --flush`")
}

func (t *Topology) allPresent() error {
	for i := range t.Caches {
		if c := &t.Caches[i]; t.Format() >= Format2 && t.holdsPlainKeys(c) && !c.present() {
			return t.awayWithKeys(c.Name)
		}
	}
	return nil
}

func (t *Topology) awayWithKeys(name string) error {
	if t.content.pool() != nil {
		return refuse("cache server %s is unreachable, and the ring cannot change before `ringside cache adopt`: bring "+
			"it back, or replace it by an empty one with `ringside cache set %[1]s --addr HOST:PORT --lose-keys`", name)
	}
	return refuse("cache server %s is unreachable and holds plain keys: bring it back, or give them up with "+
		"`ringside cache remove %s --lose-keys`", name, name)
}
