package exec

import (
	"bytes"
	"cmp"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// maxClaims is how many keys a transaction remembers one by one.
const maxClaims = 64

// Claims are the keys that a transaction relies on one shard to own.
type Claims struct {
	Keys  []bind.Key
	texts []byte // of the keys
	Many  bool   // there are more keys than these
	All   bool
	Since *topology.Topology // when the transaction got its session
	// placedBy is the oldest topology that may have placed the keys of Many; nil: Since.
	placedBy *topology.Topology
	// lockedBy is the oldest topology on whose owners the transaction holds a lock that every owner needs; nil: none.
	lockedBy *topology.Topology
}

// Reset empties the claims for a transaction that gets its session under a topology.
func (c *Claims) Reset(since *topology.Topology) {
	*c = Claims{Keys: c.Keys[:0], texts: wire.Spare(c.texts), Since: since}
}

// Follow says that t places the further claims, so that they do not count as lost by an earlier move.
func (c *Claims) Follow(t *topology.Topology) {
	if !c.Many {
		c.placedBy = t
	}
}

// Add claims keys, and keeps none of their memory.
func (c *Claims) Add(keys []bind.Key) {
	for _, key := range keys {
		switch {
		case slices.ContainsFunc(c.Keys, func(k bind.Key) bool { return bytes.Equal(k.Text, key.Text) }):
		case len(c.Keys) == maxClaims:
			c.Many = true
			return
		default:
			c.texts = append(c.texts, key.Text...)
			c.Keys = append(c.Keys, bind.Key{Text: c.texts[len(c.texts)-len(key.Text):], Vnode: key.Vnode})
		}
	}
}

// AddLock claims that no shard has rows but those that have some under t, since only those get a lock.
func (c *Claims) AddLock(t *topology.Topology) { c.lockedBy = cmp.Or(c.lockedBy, t) }

func (c *Claims) lacksLock(t *topology.Topology) bool {
	if c.lockedBy == nil || c.lockedBy == t {
		return false
	}
	locked := ShardsWith(c.lockedBy, nil)
	return slices.ContainsFunc(ShardsWith(t, nil), func(owner string) bool { return !slices.Contains(locked, owner) })
}

// Any reports whether there is a claim.
func (c *Claims) Any() bool { return len(c.Keys) > 0 || c.Many || c.All }

// Lost reports whether t has taken from a shard something that the transaction claims, or may claim.
func (c *Claims) Lost(t *topology.Topology, shard string) bool {
	switch {
	case t == c.Since:
		return false
	case c.lacksLock(t):
		return true
	case c.All:
		return !t.HomeOwnsAll()
	case c.Many && t != c.placedBy && MayHaveGiven(shard, cmp.Or(c.placedBy, c.Since), t):
		return true
	}
	return slices.ContainsFunc(c.Keys, func(key bind.Key) bool {
		owner := OwnerOf(t, key)
		return owner != shard && owner != OwnerOf(c.Since, key)
	})
}

// MayHaveGiven reports whether a shard may own fewer keys under after than under before.
func MayHaveGiven(shard string, before, after *topology.Topology) bool {
	owned := after.Owned(shard)
	return !slices.Equal(after.Overrides, before.Overrides) ||
		slices.ContainsFunc(before.Owned(shard), func(vnode uint16) bool {
			_, still := slices.BinarySearch(owned, vnode)
			return !still
		})
}
