//go:build !race

package cache

import "ringside/sidecar/topology"

// The readers in the model of tokenmodel_test.go, and the loader of their snapshot of the catalogs.

// What a reader holds in place of a token's random bytes. Those are 0 at first, and 1+k if reader k has made them.
const (
	madeByLoader = 8 + iota
	notFetched
	foundPoison
	foundNothing
)

type resultReader struct {
	begun, done bool
	server      uint8
	key         resultKey
	table       uint8    // whose token it needs
	snapshot    uint8    // the catalogs' token under which its snapshot was read
	stamps      [2]uint8 // as in storedResult
	floor       commits  // what its answer must show
	early       commits  // the answer, if it is older than the tokens
}

type snapshotLoader struct {
	begun, done  bool
	token, epoch uint8
	early        catalogStamp // the catalogs as they were when it began
}

func (m *tokenModel) keyOf(s *tokenState, from catalogSnapshot) resultKey {
	key := resultKey{catalogStamp: from.catalogStamp, flushed: s.flushed && m.keeps(ruleFlushInKey)}
	switch m.without {
	case ruleStampInKey:
		key.catalogStamp = catalogStamp{}
	case ruleTriggerInStamp:
		key.triggers = [2]uint8{}
	}
	return key
}

// servers returns where a reader of some shards may look for tokens, as a set.
func (z *tokenSearch) servers(shards uint8) uint8 {
	if z.matters(catalogToken) && z.keeps(ruleHomeShard) {
		shards |= homeShard
	}
	agreed := uint8(1<<x | 1<<y)
	for i, sh := range z.now.shards {
		if shards&(1<<i) == 0 {
			continue
		}
		if sh.outbox != 0 && !sh.unaware && z.keeps(ruleWithhold) {
			return 0
		}
		var named uint8
		for _, phase := range z.trusted(sh.phase) {
			if at, cached := z.ring.reads(phase); cached {
				named |= 1 << at
			}
		}
		if !z.keeps(ruleNoShardInName) {
			return 1 << i
		}
		if agreed &= named; !z.keeps(ruleViewsAgree) {
			break
		}
	}
	return agreed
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

// fetch is SET NX GET of a token. One that no writer ends keeps its server, or its move would hide what the others do.
func (z *tokenSearch) fetch(n *tokenState, token, server, maker uint8) uint8 {
	if !z.matters(int(token)) {
		server = x
	}
	switch e := &n.tokens[token][server]; {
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
	stamp := catalogStamp{triggers: [2]uint8{s.shards[0].trigger, s.shards[1].trigger}}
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

// load fetches the catalogs' token, and then reads the snapshot.
func (z *tokenSearch) load() {
	l := z.now.loader
	if !z.loads || l.done {
		return
	}
	fetch := func(what string, then func(n *tokenState, token uint8)) {
		z.ring.each(z.servers(z.shardsRead(z.now.owner())), func(server uint8) {
			z.step(what, func(n *tokenState) { then(n, z.fetch(n, catalogToken, server, madeByLoader)) })
		})
	}
	finish := func(n *tokenState, token uint8, read catalogStamp) {
		n.loader = snapshotLoader{done: true}
		n.snapshots[1] = catalogSnapshot{token != foundPoison, token, l.epoch, 2, read}
	}
	switch inOrder := z.keeps(ruleSnapshotAfterToken); {
	case !l.begun && inOrder:
		z.readerEpochs(func(epoch uint8) {
			fetch("the catalogs' token is fetched", func(n *tokenState, token uint8) {
				n.loader = snapshotLoader{begun: true, token: token, epoch: epoch}
			})
		})
	case inOrder:
		z.step("a snapshot is read", func(n *tokenState) { finish(n, l.token, z.catalogs()) })
	case !l.begun:
		z.step("a snapshot is read", func(n *tokenState) { n.loader = snapshotLoader{begun: true, early: z.catalogs()} })
	default:
		fetch("the catalogs' token is fetched", func(n *tokenState, token uint8) { finish(n, token, l.early) })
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

func (z *tokenSearch) beginRead(k int) {
	s := &z.now
	servers := z.servers(z.shardsRead(s.owner()))
	if s.oldMap {
		servers |= z.servers(z.shardsRead(3 &^ s.owner()))
	}
	z.readerEpochs(func(epoch uint8) {
		for _, c := range s.snapshots {
			if !z.usable(c, epoch) {
				continue
			}
			z.ring.each(servers, func(server uint8) {
				r := resultReader{
					begun: true, server: server, key: z.keyOf(s, c), table: c.table, snapshot: c.token,
					stamps: [2]uint8{notFetched, notFetched}, floor: s.acked | s.underPoison,
				}
				if !z.keeps(ruleTokensFirst) {
					r.early = s.committed
				}
				if k < z.readers-1 { // it could be the last one too, so only that one is checked
					r.floor = 0
				}
				z.by(k, "reader %d begins", func(n *tokenState) { n.readers[k] = r })
				z.beginNearRead(k, r, epoch)
			})
		}
	})
}

// beginNearRead lets a reader take one of its tokens from memory.
func (z *tokenSearch) beginNearRead(k int, r resultReader, epoch uint8) {
	l := z.now.link
	leased := l.lease.valid || !z.keeps(ruleNearLease)
	if z.epochs[epoch].NearReads == 0 || l.copy == 0 || !leased || r.server != x && z.keeps(ruleNearByView) {
		return
	}
	r.floor &= z.now.acked
	switch z.near {
	case r.table:
		r.stamps[0] = uint8(l.copy - 1)
	case catalogToken:
		r.stamps[1] = uint8(l.copy - 1)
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
	case r.stamps[0] == notFetched || r.stamps[1] == notFetched:
		for i, token := range []uint8{r.table, catalogToken} {
			if r.stamps[i] == notFetched {
				z.by(k, [...]string{"reader %d fetches the table's token", "reader %d fetches the catalogs' token"}[i],
					func(n *tokenState) { n.readers[k].stamps[i] = z.fetch(n, token, r.server, uint8(1+k)) })
			}
		}
	case (r.stamps[0] == foundPoison || r.stamps[1] == foundPoison) && z.keeps(ruleNoStampOfPoison):
	case r.stamps[1] != r.snapshot && z.keeps(ruleSnapshotOfToken):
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

// hit checks each result that a reader with its tokens may be answered by: at once, or after it has waited for it.
func (z *tokenSearch) hit(k int) {
	r := z.now.readers[k]
	for i, stored := range z.now.results {
		current := stored.stamps[0] == r.stamps[0] && (stored.stamps[1] == r.stamps[1] || !z.keeps(ruleCatalogInStamps))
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
