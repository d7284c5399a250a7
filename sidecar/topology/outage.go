package topology

import (
	"cmp"
	"slices"
)

// TakeOut stops at half of the weight, to protect plain keys. Copies of rows need no such protection, so this file lets
// rows do without any number of servers. It uses only states that every build of format 2 reads.

// Bypass takes the copies of rows off active servers, however many are down already. The servers go down holding their
// shares of plain keys, and Readmit brings them back under a new generation. Format 1 cannot record that.
func Bypass(t *Topology, names []string) (*Topology, error) {
	if err := t.needsFormat2("running without a cache server"); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) {
		for i := range next.Caches {
			if c := &next.Caches[i]; c.State == Active && slices.Contains(names, c.Name) {
				c.State, c.Holds = Down, true
			}
		}
	})
}

// Uncached reports whether the cluster has shards, and no server that could cache their rows.
func (t *Topology) Uncached() bool {
	return len(t.Shards) > 0 && !slices.ContainsFunc(t.Caches, func(c Cache) bool { return c.holdsShare() && c.present() })
}

// MayJoin is MayCarry for the change that activates a joining server.
func (t *Topology) MayJoin(c *Cache) error {
	return cmp.Or(t.adoptedFirst(), t.settledFirst(), t.presentFor(c))
}

// presentFor is allPresent for a server that is to join. While no server caches rows, a new one need not wait: it takes
// the rows at once, and the hand-overs of plain keys wait for their sources. A hand-over has to name its source's
// process, so that process must be known.
func (t *Topology) presentFor(newcomer *Cache) error {
	unknown := func(c Cache) bool { return t.holdsPlainKeys(&c) && c.RunID == "" }
	if t.Uncached() && newcomer.Gen == 0 && newcomer.Weight > 0 && !slices.ContainsFunc(t.Caches, unknown) {
		return nil
	}
	return t.allPresent()
}
