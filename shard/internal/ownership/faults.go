package ownership

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard"
)

// RepairToken is the token with which a repair takes a part from its driver for good.
const RepairToken = math.MaxInt64

// Cluster is one reading of all shards, and of the catalog.
type Cluster struct {
	Shards    []*Shard
	Owners    []uint16 // the shard map: vnode -> index in Shards, or ring.None
	Overrides map[string]string
	Open      []int64 // the parts that have not ended in the journal
}

// Faults is what is broken.
type Faults struct {
	Parts  []BrokenPart
	Claims []Claim // vnodes in their order, then shard keys
}

// BrokenPart is a part that no driver can end: its shards contradict each other, or the journal has lost it.
type BrokenPart struct {
	ID                 int64
	From, To           string
	FromState, ToState shard.MoveState
}

// Claim says which shards serve a vnode or a shard key.
type Claim struct {
	Vnode   uint16
	Key     string // empty: the vnode
	Mapped  string // the shard that ought to
	Serving []string
	Moving  bool
	// Misfiled: a shard serves the key by an override and the map has none, or the other way round.
	Misfiled bool
}

func (c Claim) broken() bool   { return !c.Moving && (c.Misfiled || !c.asMapped()) }
func (c Claim) asMapped() bool { return len(c.Serving) == 1 && c.Serving[0] == c.Mapped }

// Faults leaves out the vnodes and keys of parts under way. Shards are not read at one instant, so a move can show as a
// fault in one reading: see Faults.Lasting.
func (c Cluster) Faults() Faults {
	f := Faults{Parts: c.brokenParts()}
	for v := range c.Owners {
		if claim := c.Claim(uint16(v), ""); claim.broken() {
			f.Claims = append(f.Claims, claim)
		}
	}
	f.Claims = append(f.Claims, each.Filter(c.KeyClaims(), Claim.broken)...)
	return f
}

// Claim returns that of a shard key, or of the vnode if key is empty.
func (c Cluster) Claim(vnode uint16, key string) Claim {
	claim := Claim{Vnode: vnode, Key: key, Mapped: c.Overrides[key]}
	if at := c.Owners[vnode]; claim.Mapped == "" && at != ring.None {
		claim.Mapped = c.Shards[at].Name
	}
	for _, s := range c.Shards {
		k := s.record(vnode, key)
		if claim.Moving = claim.Moving || k.Moving; k.Serves {
			claim.Serving = append(claim.Serving, s.Name)
			_, apart := s.Keys[key]
			claim.Misfiled = claim.Misfiled || apart != (c.Overrides[key] != "")
		}
	}
	return claim
}

// KeyClaims returns those of the shard keys that the map or any shard has a record of.
func (c Cluster) KeyClaims() []Claim {
	keys := slices.Collect(maps.Keys(c.Overrides))
	for _, s := range c.Shards {
		keys = slices.AppendSeq(keys, maps.Keys(s.Keys))
	}
	slices.Sort(keys)
	return each.Map(slices.Compact(keys), func(key string) Claim { return c.Claim(ring.Vnode([]byte(key)), key) })
}

func (c Cluster) brokenParts() (all []BrokenPart) {
	records := map[string]map[int64]Part{}
	parts := map[int64]BrokenPart{}
	for _, s := range c.Shards {
		records[s.Name] = s.Parts
		for id, p := range s.Parts {
			if p.Source {
				parts[id] = BrokenPart{ID: id, From: s.Name, To: p.Peer}
			} else {
				parts[id] = BrokenPart{ID: id, From: p.Peer, To: s.Name}
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(parts)) {
		p := parts[id]
		from, to := records[p.From][id], records[p.To][id]
		p.FromState, p.ToState = from.State, to.State
		stuck := p.From != p.To && shard.MoveStuck == shard.NextMoveStep(shard.MoveSight{
			From: shard.MoveRow{State: from.State}, To: shard.MoveRow{State: to.State},
		})
		open := slices.Contains(c.Open, id)
		if open && stuck || !open && (from.underWay() || to.underWay()) || from.inRepair() || to.inRepair() {
			all = append(all, p)
		}
	}
	return all
}

func (p Part) underWay() bool { return p.State != shard.MoveNone && p.State != shard.MoveGone }
func (p Part) inRepair() bool { return p.Token == RepairToken && p.State != shard.MoveGone }

// None reports whether nothing is broken.
func (f Faults) None() bool { return len(f.Parts)+len(f.Claims) == 0 }

// Lasting returns the faults that an earlier reading has shown too.
func (f Faults) Lasting(earlier Faults) (both Faults) {
	for _, p := range f.Parts {
		if slices.Contains(earlier.Parts, p) {
			both.Parts = append(both.Parts, p)
		}
	}
	type unit struct {
		vnode uint16
		key   string
	}
	before := map[unit]Claim{}
	for _, c := range earlier.Claims {
		before[unit{c.Vnode, c.Key}] = c
	}
	for _, c := range f.Claims {
		if was, ok := before[unit{c.Vnode, c.Key}]; ok && was.Mapped == c.Mapped && slices.Equal(was.Serving, c.Serving) {
			both.Claims = append(both.Claims, c)
		}
	}
	return both
}

// Texts words the faults, with one line for all vnodes, or all keys, that have the same one.
func (f Faults) Texts() (out []string) {
	for _, p := range f.Parts {
		out = append(out, fmt.Sprintf("part %d of a move cannot end, so its rows may have no owner or two: "+
			"shard %s says %q, shard %s says %q", p.ID, p.From, p.FromState, p.To, p.ToState))
	}
	counts := map[string]int{}
	for _, c := range f.Claims {
		what, by := "vnodes", "no shard"
		if c.Key != "" {
			what = "shard keys"
		}
		if len(c.Serving) > 0 {
			by = "shard " + strings.Join(c.Serving, " and shard ")
		}
		if c.asMapped() {
			by += ", whose overrides are not the map's"
		}
		counts[fmt.Sprintf("%s of shard %s are owned by %s", what, c.Mapped, by)]++
	}
	for _, text := range slices.Sorted(maps.Keys(counts)) {
		out = append(out, fmt.Sprintf("%d %s", counts[text], text))
	}
	return out
}

// Owner decides which shard is to serve it, given those that hold rows of it. The map's shard stays if it serves, since
// clients have been writing there: if it has no rows, they were deleted. Otherwise the map follows the rows. Owner
// returns nothing if several shards have an equal right.
func (c Claim) Owner(holding []string) string {
	if slices.Contains(c.Serving, c.Mapped) {
		return c.Mapped
	}
	both := slices.DeleteFunc(slices.Clone(holding), func(name string) bool { return !slices.Contains(c.Serving, name) })
	for _, candidates := range [][]string{both, holding} {
		switch {
		case slices.Contains(candidates, c.Mapped):
			return c.Mapped
		case len(candidates) == 1:
			return candidates[0]
		case len(candidates) > 1:
			return ""
		}
	}
	if len(c.Serving) == 1 {
		return c.Serving[0]
	}
	return c.Mapped
}
