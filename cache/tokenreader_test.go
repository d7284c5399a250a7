//go:build !race

package cache

import (
	"math/bits"
	"slices"

	"ringside/sidecar/topology"
)

// The readers in the model of tokenmodel_test.go, and the loader of their snapshot of the catalogs.

// What a reader holds in place of a token's random bytes. Those are 0 at first, and 1+k if reader k has made them.
const (
	madeByLoader = 8 + iota
	notNeeded
	notFetched
	foundPoison
	foundNothing
)

type resultReader struct {
	begun, done bool
	at          resultPlace
	key         resultKey
	tokens      uint8 // see tokensRead
	snapshot    uint8 // the catalogs' token under which its snapshot was read; notNeeded: it accepts any
	stamps      resultStamps
	floor       commits // what its answer must show
	early       commits // the answer, if it is older than the tokens
}

// stampsFor returns stamps that have one value for the catalogs' token and for each of a set of others.
func stampsFor(tokens, stamp uint8) resultStamps {
	stamps := resultStamps{stamp, notNeeded, notNeeded, notNeeded}
	for i := range bits.OnesCount8(tokens) {
		stamps[1+i] = stamp
	}
	return stamps
}

// stampOf returns that of a token which r needs.
func (r *resultReader) stampOf(token uint8) *uint8 {
	if token == catalogToken {
		return &r.stamps[0]
	}
	return &r.stamps[1+bits.OnesCount8(r.tokens&(1<<token-1))]
}

type snapshotLoader struct {
	begun, done bool
	after       catalogCopy
	epoch       uint8
	early       catalogStamp // the catalogs as they were when it began
}

func (m *tokenModel) keyOf(s *tokenState, from catalogSnapshot, tokens uint8, at resultPlace) resultKey {
	key := resultKey{catalogStamp: from.catalogStamp, flushed: s.flushed != 0, copied: at.copied}
	if narrowed := tokens&valueTokens != 0; narrowed || !m.keeps(ruleOwnVersion) { // only the lineages count
		key.triggers, key.reports = [2]uint8{}, [2]uint8{}
	}
	if at.copied {
		key.place, _ = m.vnodes(at)
	}
	if homeOnly := at.copied && m.reads == homeShard; homeOnly || !m.keeps(ruleFlushOfEachShard) {
		key.flushed = s.flushed&homeShard != 0
	}
	switch m.without {
	case ruleFlushInKey:
		key.flushed = false
	case ruleGenerationOfResult:
		key.place = copyBeside(key.place)
	case ruleTriggerOfEachShard:
		key.triggers[1], key.lineages[1] = 0, 0
	case ruleStampInKey:
		key.catalogStamp = catalogStamp{}
	case ruleTriggerInStamp:
		key.triggers = [2]uint8{}
	}
	return key
}

// readerEpochs calls f with each epoch by which a reader may use the table now.
func (z *tokenSearch) readerEpochs(f func(epoch uint8)) {
	last := z.now.epoch
	if !z.keeps(ruleViewsAtSince) {
		last = z.now.published
	}
	for epoch := max(z.now.epoch, 1) - 1; epoch <= last; epoch++ {
		if z.epochs[epoch].State == topology.CacheOn {
			f(epoch)
		}
	}
}

// fetch is SET NX GET of a token. One that no writer ends keeps its value, or its move would hide what the others do.
func (z *tokenSearch) fetch(n *tokenState, token, place, maker uint8) uint8 {
	switch e := &n.tokens[token][place]; {
	case !z.matters(token):
		return 0
	case e.is == poisons:
		return foundPoison
	case e.is == value:
		return e.arg
	case !z.keeps(ruleMakeToken):
		return foundNothing
	case !z.keeps(ruleRandom):
		*e = modelEntry{is: value}
		return 0
	default:
		*e = modelEntry{value, maker}
		return maker
	}
}

func (z *tokenSearch) catalogs() catalogStamp {
	s := &z.now
	var stamp catalogStamp
	for i, sh := range s.shards {
		stamp.triggers[i], stamp.reports[i], stamp.lineages[i] = sh.trigger, sh.reports, sh.lineage
	}
	if s.committed&z.replacing() != 0 {
		stamp.table = secondTable
	}
	return stamp
}

// replacing returns the commits that replace the view.
func (m *tokenModel) replacing() (all commits) {
	for k, kind := range m.writers {
		if kind.replaces {
			all |= commitsOf(k)
		}
	}
	return all
}

// catalogCopies returns those that the loader may fetch now.
func (z *tokenSearch) catalogCopies() (copies []catalogCopy) {
	for _, at := range z.places(z.shardsRead(z.now.owner())) {
		if !at.copied {
			copies = append(copies, catalogCopy{place: at.moving})
		}
	}
	for _, v := range z.trusted(z.now.shards[0].phase, ruleCopyByView) {
		if !v.copied {
			continue
		}
		for place := range members(z.copies(v)) {
			copies = append(copies, catalogCopy{place: place, ringEpoch: v.epoch})
		}
	}
	return copies
}

// load fetches the catalogs' token, and then reads the snapshot.
func (z *tokenSearch) load() {
	l := z.now.loader
	if !z.loads || l.done {
		return
	}
	fetch := func(then func(n *tokenState, after catalogCopy)) {
		for _, c := range z.catalogCopies() {
			z.step("the catalogs' token is fetched", func(n *tokenState) {
				c.token = z.fetch(n, catalogToken, c.place, madeByLoader)
				then(n, c)
			})
		}
	}
	finish := func(n *tokenState, after catalogCopy, read catalogStamp) {
		n.loader = snapshotLoader{done: true}
		n.snapshots[1] = catalogSnapshot{after.token != foundPoison, after, l.epoch, 2, read}
	}
	switch inOrder := z.keeps(ruleSnapshotAfterToken); {
	case !l.begun && inOrder:
		z.readerEpochs(func(epoch uint8) {
			fetch(func(n *tokenState, after catalogCopy) {
				n.loader = snapshotLoader{begun: true, after: after, epoch: epoch}
			})
		})
	case inOrder:
		z.step("a snapshot is read", func(n *tokenState) { finish(n, l.after, z.catalogs()) })
	case !l.begun:
		z.step("a snapshot is read", func(n *tokenState) { n.loader = snapshotLoader{begun: true, early: z.catalogs()} })
	default:
		fetch(func(n *tokenState, after catalogCopy) { finish(n, after, l.early) })
	}
}

func (m *tokenModel) shardsRead(owner uint8) uint8 {
	if m.reads != 0 {
		return m.reads
	}
	return owner
}

// usable reports whether a reader at an epoch may cache the table by a snapshot.
func (m *tokenModel) usable(c catalogSnapshot, epoch uint8) bool {
	sound := c.triggers[0] != 0 && (c.triggers[1] != 0 || c.shards == 1)
	return c.exists && (sound || !m.keeps(ruleSoundTrigger)) &&
		(c.epoch == epoch || !m.keeps(ruleSnapshotOfSince)) && (c.shards == 2 || !m.keeps(ruleSnapshotOfShards))
}

// expected returns the catalogs' token that a reader must find if it is to use a snapshot. Not ok: it may not use it.
func (z *tokenSearch) expected(c catalogSnapshot, at resultPlace) (token uint8, ok bool) {
	own, _ := z.vnodes(at)
	switch {
	case !z.matters(catalogToken), !z.keeps(ruleSnapshotOfToken):
		return notNeeded, true
	case !at.copied:
		return c.after.token, true
	case c.after.place != copyBeside(own):
		return notNeeded, !z.keeps(ruleSnapshotOfCopy)
	default:
		return c.after.token, generationOf(own) <= c.after.ringEpoch || !z.keeps(ruleSnapshotOfGeneration)
	}
}

func (z *tokenSearch) beginRead(k int) {
	s := &z.now
	places := z.places(z.shardsRead(s.owner()))
	if s.oldMap {
		places = append(places, z.places(z.shardsRead(3&^s.owner()))...)
	}
	z.readerEpochs(func(epoch uint8) {
		for _, c := range s.snapshots {
			tokens := z.tokensRead(c, epoch)
			if !z.usable(c, epoch) || tokens == 0 {
				continue
			}
			for _, at := range places {
				expected, ok := z.expected(c, at)
				if !ok {
					continue
				}
				r := resultReader{
					begun: true, at: at, key: z.keyOf(s, c, tokens, at), tokens: tokens, snapshot: expected,
					stamps: stampsFor(tokens, 0), floor: s.acked | s.underPoison,
				}
				for token := range members(tokens | 1<<catalogToken) {
					if z.matters(token) { // the others need no step
						*r.stampOf(token) = notFetched
					}
				}
				if !z.keeps(ruleTokensFirst) {
					r.early = s.committed
				}
				if k < z.readers-1 { // it could be the last one too, so only that one is checked
					r.floor = 0
				}
				z.by(k, "reader %d begins", func(n *tokenState) { n.readers[k] = r })
				z.beginNearRead(k, r, epoch)
			}
		}
	})
}

// beginNearRead lets a reader take one of its tokens from memory.
func (z *tokenSearch) beginNearRead(k int, r resultReader, epoch uint8) {
	l := z.now.link
	leased := l.lease.valid || !z.keeps(ruleNearLease)
	named := z.placeOf(z.near, r.at) == z.trackedPlace() || !z.keeps(ruleNearByView)
	needed := (r.tokens|1<<catalogToken)&(1<<z.near) != 0
	if z.epochs[epoch].NearReads == 0 || l.copy == 0 || !leased || !named || !needed {
		return
	}
	r.floor &= z.now.acked
	*r.stampOf(z.near) = uint8(l.copy - 1)
	if !z.keeps(ruleNearResultByName) {
		r.key.place = firstPlace
	}
	z.by(k, "reader %d begins with a near token", func(n *tokenState) { n.readers[k] = r })
}

func (z *tokenSearch) read(k int) {
	r := z.now.readers[k]
	switch {
	case r.done:
	case !r.begun:
		if k == 0 || z.now.readers[k-1].begun || k == z.readers-1 {
			z.beginRead(k)
		}
	case slices.Contains(r.stamps[:], notFetched):
		for token := range members(r.tokens | 1<<catalogToken) {
			if *r.stampOf(token) == notFetched {
				z.fetchStamp(k, token)
			}
		}
	case slices.Contains(r.stamps[:], foundPoison) && z.keeps(ruleNoStampOfPoison):
	case r.snapshot != notNeeded && r.snapshot != r.stamps[0]:
	case k == z.readers-1:
		z.hit(k)
	default:
		z.by(k, "reader %d asks the shard and stores the result", func(n *tokenState) {
			stored := storedResult{true, r.key, r.stamps, n.committed}
			if !z.keeps(ruleTokensFirst) {
				stored.answer = r.early
			}
			n.results[1+k], n.readers[k] = stored, resultReader{begun: true, done: true}
		})
	}
}

func (z *tokenSearch) fetchStamp(k int, token uint8) {
	at := z.now.readers[k].at
	place := z.placeOf(token, at)
	if token == secondValue && !z.keeps(ruleOwnPlace) {
		place = z.placeOf(firstValue, at)
	}
	what := "reader %d fetches a token of the table"
	if token == catalogToken {
		what = "reader %d fetches the catalogs' token"
	}
	z.by(k, what, func(n *tokenState) { *n.readers[k].stampOf(token) = z.fetch(n, token, place, uint8(1+k)) })
}

// hit checks each result that a reader with its tokens may be answered by: at once, or after it has waited for it.
func (z *tokenSearch) hit(k int) {
	r := z.now.readers[k]
	for i, stored := range z.now.results {
		if !z.keeps(ruleCatalogInStamps) {
			stored.stamps[0] = r.stamps[0]
		}
		current := stored.stamps == r.stamps
		if awaited := i > 0; awaited && !z.keeps(ruleWaiterCompares) {
			current = true
		}
		if stored.exists && stored.key == r.key && current && z.lacks(stored.answer, r.floor) {
			z.stale(k)
		}
	}
}

// lacks reports whether an answer misses DDL of floor, or one of its writes of the table that the answer comes from.
func (m *tokenModel) lacks(answer, floor commits) bool {
	unread := uint8(secondTable)
	if answer&m.replacing() != 0 {
		unread = firstTable
	}
	for k, kind := range m.writers {
		if kind.token == unread {
			floor &^= commitsOf(k)
		}
	}
	return floor&^answer != 0
}
