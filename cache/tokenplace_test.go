//go:build !race

package cache

import (
	"iter"
	"math/bits"
	"slices"
)

// Where the model of tokenmodel_test.go caches its tokens. Of two vnodes, one goes from server x to y when x leaves the
// ring, and back when x returns with its memory. The other stays on y.

// The places of a token. The first four are a vnode's server with its generation.
const (
	firstPlace = iota
	movedPlace
	returnedPlace
	steadyPlace
	copyOnX // of format 4; it has no generation
	copyOnY
	placeCount
)

// generationOf returns the ring's epoch from which a vnode has had a place.
func generationOf(place uint8) uint8 {
	if place == steadyPlace {
		return 0
	}
	return place
}

// copyBeside returns the copy on the server of a vnode's place.
func copyBeside(place uint8) uint8 {
	if place == firstPlace || place == returnedPlace {
		return copyOnX
	}
	return copyOnY
}

// tokenEntries is a set of tokens in places, with a byte for each token.
type tokenEntries uint64

func members[Set uint8 | tokenEntries](set Set) iter.Seq[uint8] {
	return func(yield func(uint8) bool) {
		for rest := uint64(set); rest != 0; rest &= rest - 1 {
			if !yield(uint8(bits.TrailingZeros64(rest))) {
				return
			}
		}
	}
}

// entry returns a member of tokenEntries.
func (s *tokenState) entry(member uint8) *modelEntry { return &s.tokens[member/8][member%8] }

// A tokenView is what a shard's view says in one phase.
type tokenView struct {
	epoch        uint8 // of the ring
	read, cleans uint8 // the places of the vnode that moves, as sets
	frozen       bool
	copied       bool // it is of format 4
	upgrading    bool // the phase before was of format 3
}

// viewsOf returns the phases of ring changes, each of which takes the vnode to its next place.
func viewsOf(changes ...*model) []tokenView {
	views := []tokenView{{read: 1 << firstPlace, cleans: 1 << firstPlace}}
	for i, change := range changes {
		for phase := uint8(phaseBefore); phase != phaseAfter; {
			phase = change.after(phase)
			v := tokenView{epoch: uint8(i + 1), cleans: change.cleans(phase) << i, frozen: change.copies[phase].Frozen}
			if at, cached := change.reads(phase); cached {
				v.read = 1 << at << i
			}
			views = append(views, v)
		}
	}
	return views
}

// A resultPlace is where a reader looks.
type resultPlace struct {
	moving uint8 // the place of the vnode that moves
	copied bool
}

// vnodes returns the places of the result's vnode, and of the other one.
func (m *tokenModel) vnodes(at resultPlace) (own, other uint8) {
	if m.steady {
		return steadyPlace, at.moving
	}
	return at.moving, steadyPlace
}

// placeOf returns where a reader looks for a token.
func (m *tokenModel) placeOf(token uint8, at resultPlace) uint8 {
	own, other := m.vnodes(at)
	switch {
	case !at.copied:
		return at.moving
	case token == firstValue:
		return own
	case token != secondValue:
		return copyBeside(own)
	case other == returnedPlace && !m.keeps(ruleGenerationOfValue):
		return firstPlace
	default:
		return other
	}
}

// copies returns those that writers end under a view of format 4, as a set.
func (m *tokenModel) copies(v tokenView) uint8 {
	owners := v.cleans
	if handing := bits.OnesCount8(owners) == 2; handing {
		switch m.without {
		case ruleFormerOwners:
			owners = 1 << v.epoch
		case ruleNewOwners:
			owners &^= 1 << v.epoch
		}
	}
	var copies uint8
	if m.changing != 0 { // otherwise no reader comes to y, and its copy would only multiply the states
		copies = 1 << copyOnY
	}
	for place := range members(owners) {
		copies |= 1 << copyBeside(place)
	}
	return copies
}

// placesToEnd returns where a writer ends a token under a view, as a set.
func (m *tokenModel) placesToEnd(token uint8, v tokenView) (places uint8) {
	switch {
	case 1<<token&valueTokens != 0:
		for moving := range members(v.cleans) {
			places |= 1 << m.placeOf(token, resultPlace{moving, true})
		}
		return places
	case !v.copied, !m.keeps(ruleNoOlderBuild), v.upgrading && !m.keeps(ruleUpgradeEndsCopies):
		return v.cleans
	case v.upgrading && m.keeps(ruleUpgradeEndsSingle):
		return v.cleans | m.copies(v)
	default:
		return m.copies(v)
	}
}

// entriesToEnd returns those of some tokens by the views of some shards. Not ok: the writer waits for the next phase.
func (z *tokenSearch) entriesToEnd(tokens, shards uint8) (entries tokenEntries, ok bool) {
	for i := range members(shards) {
		v := z.views[z.now.shards[i].phase]
		for token := range members(tokens) {
			places := z.placesToEnd(token, v)
			switch {
			case z.placeOf(token, resultPlace{copied: v.copied}) == steadyPlace:
				places = 1 << steadyPlace
			case v.frozen && z.keeps(ruleWaitFrozen):
				return 0, false
			case !z.keeps(ruleNoShardInName):
				places = 1 << i
			}
			entries |= tokenEntries(places) << (8 * token)
		}
	}
	return entries, true
}

// reaches reports whether a step gets to an entry. Without its rule, the step is content with the copy on y.
func (m *tokenModel) reaches(member uint8, rule tokenRule) bool {
	return member%8 != copyOnX || m.keeps(rule)
}

// trusted returns the views by which a reader may act while a shard is in a phase. Without the rule, it may also act by
// a topology that the shard has yet to reach.
func (m *tokenModel) trusted(phase uint8, rule tokenRule) []tokenView {
	from := max(phase, 1) - 1
	if !m.keeps(rule) {
		return m.views[from:]
	}
	return m.views[from : phase+1]
}

// places returns where a reader of some shards may look.
func (z *tokenSearch) places(shards uint8) (places []resultPlace) {
	const ofFormat4 = 4 // how far such places are shifted in the sets below
	direct := slices.ContainsFunc(z.writers, func(w writerKind) bool { return !w.fenced })
	if direct && z.now.moves > 0 && z.keeps(ruleFormerShard) {
		shards = 3
	}
	if z.matters(catalogToken) && z.keeps(ruleHomeShard) {
		shards |= homeShard
	}
	agreed := ^uint8(0)
	for i := range members(shards) {
		sh := z.now.shards[i]
		if sh.outbox != 0 && !sh.unaware && z.keeps(ruleWithhold) {
			return nil
		}
		if !z.keeps(ruleNoShardInName) {
			return []resultPlace{{moving: i}}
		}
		var named uint8
		for _, v := range z.trusted(sh.phase, rulePlaceByView) {
			if z.steady && z.values&(1<<secondValue) == 0 { // it needs nothing of the vnode that moves
				v.read = 1 << firstPlace
			}
			if v.copied {
				v.read <<= ofFormat4
			}
			named |= v.read
		}
		agreed &= named
		if !z.keeps(ruleViewsAgree) {
			break
		}
	}
	for member := range members(agreed) {
		places = append(places, resultPlace{member % ofFormat4, member >= ofFormat4})
	}
	return places
}
