//go:build !race

package cache

import (
	"fmt"
	"slices"
	"strings"

	"ringside/sidecar/topology"
)

// A model of cached SELECT results: one query of one view, two shards, two cache servers, and their tokens. The view
// reads the first table until DDL replaces it by one that reads the second. Every commit changes the query's answer, so
// an answer is the set of the commits that it shows. Where a token is cached comes from the topologies of newModel, and
// a table's record from real topologies too. In format 4 the query may be confined to one or two values of a column of
// the first table.
//
// The model allows more than the product does, wherever that makes it smaller:
//
//   - No result and no snapshot of the catalogs is ever replaced or lost, and a reader may find any. That covers each
//     sidecar's memory, late stores, and a reader that waits at a lease for another's result.
//   - A reader may act by the phase or epoch before its shard's present one, until the next one begins.
//   - A reader looks only at the views and outboxes of the shards that it reads, for DDL at the home shard's, and
//     for direct writes at those of the rows' former shard.
//   - A reader does not bypass the cache in the first phase of an upgrade.
//   - Nobody has to take its next step, so everybody may die anywhere.
//
// Guards P3: a read shows every write and all DDL that was acknowledged when it began. While no poison has been lost,
// a read of tokens from their server also shows every commit that was made under poison.

// The tokens.
const (
	firstTable = iota
	secondTable
	catalogToken
	bulkToken   // of the first table, as are the values
	firstValue  // on the result's vnode
	secondValue // on the other one
	tokenCount
)

// homeShard is the first, as a set. DDL ends its token by that shard's view and outbox.
const homeShard = 1

// commits is a set. Writer k has bit 2k on the first shard, and the next one on the second.
type commits uint8

func commitsOf(k int) commits { return 3 << (2 * k) }

// catalogStamp is what a snapshot says of the catalogs. It lacks rights, so that only the token tells of a REVOKE.
type catalogStamp struct {
	table    uint8    // which the view reads
	triggers [2]uint8 // by shard: which installation of the tables' trigger it has; 0: none
	reports  [2]uint8 // by shard: the first table's tokens that it reports, a set
	lineages [2]uint8 // by shard: the last installation that has added the keyed column
}

// catalogCopy is what a snapshot remembers of the catalogs' token. In the product it has one for each server, which is
// the same as several snapshots here.
type catalogCopy struct {
	place, token uint8
	ringEpoch    uint8 // in which it was fetched
}

type catalogSnapshot struct {
	exists bool
	after  catalogCopy
	epoch  uint8 // under which it was read
	shards uint8 // how many it knows
	catalogStamp
}

type resultKey struct {
	catalogStamp
	flushed bool
	copied  bool
	place   uint8 // in format 4
}

// resultStamps has the random bytes of the catalogs' token, and then of the other tokens that a reader needs.
type resultStamps [4]uint8

type storedResult struct {
	exists bool
	key    resultKey
	stamps resultStamps
	answer commits
}

type tokenShard struct {
	phase                     uint8 // an index of the model's views
	trigger, reports, lineage uint8 // as in catalogStamp
	outbox                    uint8 // the writers that have a row in it, a set
	unaware                   bool  // a confirmation from before those rows is still trusted
}

type tokenState struct {
	tokens    [tokenCount][placeCount]modelEntry // a value's arg stands for its random bytes
	results   [4]storedResult                    // the one that is there at first, and each reader's
	snapshots [2]catalogSnapshot
	shards    [2]tokenShard
	writers   [2]tokenWriter
	readers   [3]resultReader
	loader    snapshotLoader
	worker    outboxWorker
	link      nearLink

	committed, acked commits
	underPoison      commits // those that were made while their poison hid the token
	duringDDL        commits // those that count as acknowledged only with the DDL that is committed already

	published, epoch uint8 // the newest topology, and the one that the shards' views are at
	installs         uint8 // of the trigger
	moves, losses    uint8
	oldMap           bool // a reader may still take the former owner for the present one
	poisonLost       bool
	flushed          uint8 // the shards, a set
	columnMissing    bool
}

// tokenModel is one space to search.
type tokenModel struct {
	without tokenRule // may be empty

	writers       []writerKind
	inTurn        bool // the second writer and the readers begin when the first writer is acknowledged
	readers       int
	losses, moves uint8
	views         []tokenView
	changing      uint8 // the shards that go through all the views, a set
	reads         uint8 // the shards that the query reads, a set; 0: the owner of the rows that move
	newShard      bool  // the second shard has been added after the first snapshot, and has no trigger yet
	unreachable   bool  // writers may fail to reach the cache servers
	loads         bool  // a sidecar may read a new snapshot
	epochs        []topology.CachedTable

	values  uint8 // the tokens of those to which the query is confined, a set
	steady  bool  // the result is on the vnode that does not move
	renames bool  // see renameColumn

	near     uint8 // the token that the link tracks, if an epoch has a lease
	slowLink bool  // the link takes all steps, not only promptSteps

	// strictDDL counts a write from its acknowledgement on, even while DDL is committed and not acknowledged.
	strictDDL bool
}

func (m *tokenModel) keeps(rule tokenRule) bool { return m.without != rule }

func (m *tokenModel) placeAtFirst() resultPlace { return resultPlace{firstPlace, m.views[0].copied} }

func (m *tokenModel) start() tokenState {
	s := tokenState{losses: m.losses}
	for token := range uint8(tokenCount) {
		s.tokens[token][m.placeOf(token, m.placeAtFirst())] = modelEntry{is: value}
	}
	reports := tokensOf(m.epochs[0].Reported)
	s.shards[0].reports, s.shards[1].reports = reports, reports
	if m.epochs[0].State == "" {
		return s
	}
	known := catalogSnapshot{exists: true, shards: 2, after: catalogCopy{place: m.placeOf(catalogToken, m.placeAtFirst())}}
	known.triggers, known.reports = [2]uint8{1, 1}, [2]uint8{reports, reports}
	if m.newShard {
		known.shards, known.triggers[1] = 1, 0
	}
	s.shards[0].trigger, s.shards[1].trigger, s.installs = known.triggers[0], known.triggers[1], 1
	s.snapshots[0] = known
	tokens := m.tokensRead(known, 0)
	s.results[0] = storedResult{
		exists: true, key: m.keyOf(&s, known, tokens, m.placeAtFirst()), stamps: stampsFor(tokens, 0),
	}
	return s
}

// A tokenSearch visits the states of a model breadth first, so that it finds a shortest way to a stale read.
type tokenSearch struct {
	*tokenModel
	seen  map[tokenState]struct{}
	all   []tokenState
	ways  []tokenStep // by which each of all was reached
	at    int         // the index of now
	now   tokenState
	next  tokenState
	found string
}

type tokenStep struct {
	from  int
	actor int // the number of a writer or reader, which what has a verb for; else -1
	what  string
}

// search returns the steps to the first stale read, empty if there is none, and how many states it has seen.
func (m *tokenModel) search() (found string, states int) {
	start := m.start()
	z := &tokenSearch{tokenModel: m, seen: map[tokenState]struct{}{start: {}}}
	z.all, z.ways = append(z.all, start), append(z.ways, tokenStep{})
	for ; z.at < len(z.all) && z.found == ""; z.at++ {
		z.now = z.all[z.at]
		z.lose()
		z.changeRing()
		z.move()
		z.changeRecord()
		z.supply()
		z.rekey()
		z.renameColumn()
		z.track()
		z.load()
		z.work()
		if m.inTurn && z.now.acked == 0 {
			z.write(0)
			continue
		}
		for k := range m.writers {
			z.write(k)
		}
		for k := range m.readers {
			z.read(k)
		}
	}
	return z.found, len(z.all)
}

// by adds the state that an actor's step leads to.
func (z *tokenSearch) by(actor int, what string, change func(n *tokenState)) {
	z.next = z.now
	change(&z.next)
	if z.tracked(&z.next) != z.tracked(&z.now) {
		z.next.link.changed()
	}
	if _, ok := z.seen[z.next]; !ok {
		z.seen[z.next] = struct{}{}
		z.all, z.ways = append(z.all, z.next), append(z.ways, tokenStep{z.at, actor, what})
	}
}

func (z *tokenSearch) step(what string, change func(n *tokenState)) { z.by(-1, what, change) }

func (z *tokenSearch) stale(reader int) {
	steps := []string{fmt.Sprintf("reader %d has a stale hit", reader)}
	for at := z.at; at != 0; at = z.ways[at].from {
		if way := z.ways[at]; way.actor < 0 {
			steps = append(steps, way.what)
		} else {
			steps = append(steps, fmt.Sprintf(way.what, way.actor))
		}
	}
	slices.Reverse(steps)
	z.found = strings.Join(steps, "; ")
}

// lose is an eviction or expiry.
func (z *tokenSearch) lose() {
	for token, copies := range z.now.tokens {
		for place, e := range copies {
			if z.now.losses > 0 && e.is != nothing && z.matters(uint8(token)) {
				z.step("a token is lost", func(n *tokenState) {
					n.tokens[token][place], n.losses = modelEntry{}, n.losses-1
					n.poisonLost = n.poisonLost || e.is == poisons
				})
			}
		}
	}
}

// matters reports whether some writer of the space ends a token.
func (m *tokenModel) matters(token uint8) bool {
	return slices.ContainsFunc(m.writers, func(w writerKind) bool {
		return (m.tokensWritten(w, false)|m.tokensWritten(w, m.renames))&(1<<token) != 0
	})
}

// inTransaction reports whether a writer on one of the shards has its locks: that of the table, and unless it is a
// direct one, that of the view.
func (z *tokenSearch) inTransaction(shards uint8, alsoDirect bool) bool {
	for k, kind := range z.writers {
		w := z.now.writers[k]
		if w.begun && w.shards&shards != 0 && slices.Contains(kind.steps[w.at:], lastCommit) &&
			(kind.fenced || alsoDirect) {
			return true
		}
	}
	return false
}

func (z *tokenSearch) changeRing() {
	for i, sh := range z.now.shards {
		if z.changing&(1<<i) == 0 {
			continue
		}
		held := z.now.oldMap || z.keeps(ruleFence) && z.inTransaction(1<<i, false)
		if int(sh.phase)+1 < len(z.views) && !held {
			z.by(i, "shard %d begins its next phase", func(n *tokenState) { n.shards[i].phase++ })
		}
		old, v := z.now.tokens[firstTable], z.views[sh.phase]
		warming := v.read == 1<<movedPlace && v.cleans != v.read
		if !z.keeps(ruleNoCarry) && warming && old[firstPlace].is == value && old[movedPlace].is == nothing {
			z.by(i, "shard %d's warming copies the token", func(n *tokenState) {
				n.tokens[firstTable][movedPlace] = old[firstPlace]
			})
		}
	}
}

func (s *tokenState) owner() uint8 { return 1 << (s.moves % 2) }

// move is a cut-over, for which both shards have the same view, and keep it while the former map is trusted.
func (z *tokenSearch) move() {
	s := &z.now
	if s.oldMap {
		z.step("the former shard map expires", func(n *tokenState) { n.oldMap = false })
	}
	pending := z.keeps(ruleCutOver) && s.shards[s.moves%2].outbox != 0
	if s.moves < z.moves && !s.oldMap && !pending && s.shards[0].phase == s.shards[1].phase && !z.inTransaction(3, true) {
		z.step("the rows move", func(n *tokenState) { n.moves, n.oldMap = n.moves+1, true })
	}
}

// changeRecord publishes the next topology, and brings the shards' views to it.
func (z *tokenSearch) changeRecord() {
	s := &z.now
	if int(s.published)+1 < len(z.epochs) && s.published == s.epoch {
		z.step("the next epoch is published", func(n *tokenState) { n.published++ })
	}
	if s.epoch < s.published && !z.inTransaction(3, false) {
		z.step("the views reach that epoch", func(n *tokenState) { n.epoch++ })
	}
}

// supply installs and drops the trigger on all shards. The supplier may have decided by any topology up to now.
func (z *tokenSearch) supply() {
	const mostInstalls = 2
	s := &z.now
	if z.inTransaction(3, true) || len(z.epochs) == 1 && !z.newShard {
		return
	}
	for decided, record := range z.epochs[:s.published+1] {
		wanted := record.State != "" && record.HasTrigger()
		switch has := s.shards[1].trigger != 0; {
		case wanted && !has && s.installs < mostInstalls:
			z.step("the trigger is installed", func(n *tokenState) {
				n.installs++
				for i := range n.shards {
					if n.shards[i].trigger == 0 {
						n.shards[i].trigger = n.installs
					}
				}
			})
		case !wanted && has && (decided == int(s.epoch) || !z.keeps(ruleDropAtEpoch)):
			z.step("the trigger is dropped", func(n *tokenState) { n.shards[0].trigger, n.shards[1].trigger = 0, 0 })
		}
	}
}

// tracked returns the entry of which the link may have a copy.
func (m *tokenModel) tracked(s *tokenState) modelEntry { return s.tokens[m.near][m.trackedPlace()] }

func (m *tokenModel) trackedPlace() uint8 { return m.placeOf(m.near, m.placeAtFirst()) }

// track is the link of a sidecar to the former cache server.
func (z *tokenSearch) track() {
	uses := false
	z.readerEpochs(func(epoch uint8) { uses = uses || z.epochs[epoch].NearReads > 0 })
	if !uses {
		return
	}
	next := func(l nearLink) { z.step("the link goes on", func(n *tokenState) { n.link = l }) }
	rules := everyLinkRule
	rules.drops, rules.flushes = z.keeps(ruleNearDrop), z.keeps(ruleNearFlush)
	if e := z.tracked(&z.now); z.slowLink {
		rules.steps(z.now.link, e, true, true, next)
	} else {
		rules.promptSteps(z.now.link, e, true, next)
	}
}
