package topology

import (
	"errors"
	"fmt"
	"slices"

	"ringside/internal/twempool"
	"ringside/ring"
)

// A first topology may place database 0 as a pool of twemproxy does; package twempool has the rules. The pool is in the
// entry of database 0. Such a topology is Unadopted, so the ring stands still, and no server is given up or emptied.

// poolFormat is the number that the encoding of a topology with a pool has in place of NewestFormat, so that builds
// which would look for the keys on the ring refuse it. It is no format of the cluster.
const poolFormat = NewestFormat + 1

// pool returns the pool that places database 0, or nil.
func (c *Content) pool() *twempool.Pool { return c.database(0).Pool }

// takePool gives a first topology its pool. A cluster of an older format has had a ring before, and keeps that.
func (c *Content) takePool(pool *twempool.Pool) {
	if c.Format == NewestFormat {
		c.entry(0).Pool = pool
		c.Unadopted = true
	}
}

// compilePool checks the pool, if there is one, and lets it place keys.
func (c *Content) compilePool() error {
	pool := c.pool()
	if pool == nil {
		return nil
	}
	if c.Format != NewestFormat || !c.Unadopted || c.database(0).Server != "" {
		return errors.New("twemproxy's pool needs an unadopted topology of the newest format, with a spread database 0")
	}
	for _, m := range pool.Members {
		if indexOf(c.Caches, m.Cache) < 0 {
			return fmt.Errorf("twemproxy's pool has the unknown cache server %q", m.Cache)
		}
		moves := func(h Handover) bool { return movesMember(h, m) }
		if m.Moved < 0 || m.FirstHeld() > twempool.Parts {
			return fmt.Errorf("twemproxy's pool has no part %d of %q", m.Moved, m.Cache)
		}
		if m.Since > 0 && !slices.ContainsFunc(c.Handovers, moves) {
			return fmt.Errorf("twemproxy's pool names no hand-over: from %q since %d", m.Cache, m.Since)
		}
	}
	compiled, err := pool.Compiled()
	c.entry(0).Pool = compiled
	return err
}

func movesMember(h Handover, m twempool.Member) bool { return h.From == m.Cache && h.Since == m.Since }

// leavePool begins a hand-over from each member that has keys left.
func (c *Content) leavePool() { c.entry(0).Pool = c.pool().Changed(c.handOverPart) }

// handOverPart begins the hand-over of a member's next part, if it has one.
func (c *Content) handOverPart(m *twempool.Member) {
	if m.Moved == twempool.Parts {
		return
	}
	m.Since = c.Epoch
	source := c.Caches[indexOf(c.Caches, m.Cache)]
	c.Handovers = append(c.Handovers, Handover{From: source.Name, RunID: source.RunID, Since: c.Epoch})
}

// concludePool records the hand-overs of members that have ended, and begins their next ones if goOn is set. With the
// last part the pool goes, and the ring may change.
func (c *Content) concludePool(ended map[Handover]Outcome, goOn bool) {
	if c.pool() == nil {
		return
	}
	pool := c.pool().Changed(func(m *twempool.Member) {
		for h, outcome := range ended {
			if !movesMember(h, *m) {
				continue
			}
			m.Since = 0
			if !outcome.Cancelled {
				m.Moved++
			}
			if goOn {
				c.handOverPart(m)
			}
		}
	})
	if pool.Moved() {
		pool = nil
		c.Unadopted = false
	}
	c.entry(0).Pool = pool
}

// poolTargets returns the servers that get keys in h if that is the hand-over of a member: all others on the ring.
func (t *Topology) poolTargets(h Handover) []string {
	pool := t.content.pool()
	moved := func(m twempool.Member) bool { return movesMember(h, m) }
	if pool == nil || !slices.ContainsFunc(pool.Members, moved) {
		return nil
	}
	var names []string
	for i, vnodes := range ring.Counts(t.plainOf, len(t.Caches)) {
		if vnodes > 0 && t.Caches[i].Name != h.From {
			names = append(names, t.Caches[i].Name)
		}
	}
	return names
}

// poolHolder returns the name of the member that holds a plain key; "" if the ring says where the key belongs.
func (t *Topology) poolHolder(key []byte, vnode uint16) string {
	pool := t.content.pool()
	if pool == nil {
		return ""
	}
	if m := pool.Members[pool.Placement().ServerOf(key)]; twempool.PartOf(vnode) >= m.FirstHeld() {
		return m.Cache
	}
	return ""
}

// poolLines is what a pool adds to the digest of the ring. pool may be nil.
func poolLines(pool *twempool.Pool) []string {
	if pool == nil {
		return nil
	}
	lines := []string{fmt.Sprintln("twemproxy", pool.Hash, pool.Distribution, pool.HashTag)}
	for _, m := range pool.Members {
		lines = append(lines, fmt.Sprintln("member", m.Cache, m.Name, m.Weight, m.FirstHeld()))
	}
	return lines
}

// errPooled refuses a change of the ring while a pool places the keys.
func errPooled() error {
	return refuse("the keys are placed as twemproxy places them, so the ring cannot change: stop twemproxy, and run " +
		"`ringside cache adopt`")
}
