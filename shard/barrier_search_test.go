//go:build !race

package shard

import "testing"

// This file has a model of how readers are kept from seeing half of a commit on several shards (promise P10). The
// shard's side is origin/sql/47-barrier.sql, and internal/sql/exec/snapshots.go has the protocol.
//
// There are three shards. Commit 0 has branches on shards 0 and 1, and commit 1 on shards 1 and 2. The first branch of
// each decides. Any process may stop for good at any step, since every state is checked.

// barrierRules are the steps of the protocol that can be left out.
type barrierRules struct {
	passAllFirst  bool // all branches pass the barrier before any commits
	prepareFirst  bool // the other branch is prepared before the deciding one commits
	stampWhenHeld bool // a branch sets the stamp after it has its lock
	stampIsNew    bool // to a new value each time, also when it passes again
	tryLock       bool // a stamp is quiet only if no branch has the lock
	readThenTry   bool // it is read before that is tried
	stampsFirst   bool // a reader has the quiet stamps of all its shards before it takes a snapshot on any
	compareAfter  bool // it compares a shard's stamp after it has taken the snapshot there
	compareStart  bool // and the time at which the server has started
	closeAllFirst bool // a reader at the barrier closes it on all its shards before it takes a snapshot on any
	awaitPrepared bool // a reader of one shard waits for the prepared branches there
	markAfterWait bool // the position that a standby must replay is read after that wait
}

func allBarrierRules() barrierRules {
	return barrierRules{true, true, true, true, true, true, true, true, true, true, true, true}
}

// readerKind is how the model's one reader takes its snapshots.
type readerKind uint8

const (
	readsByStamps readerKind = iota
	readsBehindBarrier
	readsOneShard
	readsStandby
)

// The steps of a branch. The first two are taking the lock and setting the stamp, in the order that the rules say.
const (
	branchOpen uint8 = iota
	branchHalfway
	branchPassed
	branchPrepared
	branchCommitted
)

// shardStamp is a value of a shard's stamp, and which start of the server has given it.
type shardStamp struct{ value, start uint8 }

// unknownStamp is the quiet stamp of a shard that has given none.
var unknownStamp = shardStamp{value: 255}

// barrierWorld is one state of the model. Sets of commits are bit masks.
type barrierWorld struct {
	branch [2][2]uint8 // by commit: the deciding branch, and the other one
	passes uint8       // 1 once commit 0 has given up its locks, to pass again
	stamp  [3]shardStamp

	// The sidecar's quiet stamps, and those that it is fetching, for the reader's shards.
	quiet, fetched [2]shardStamp
	fetching       [2]bool

	begun    bool
	heard    uint8 // the commits that were visible on any shard when the reader began
	step     [2]uint8
	carried  [2]shardStamp
	closed   [2]bool
	awaited  uint8
	snapshot [2]uint8
}

type barrierModel struct {
	barrierRules
	kind   readerKind
	shards []uint8 // that the reader reads
}

// commitsOn returns the commits whose branch on a shard is at a step for which is holds.
func (w *barrierWorld) commitsOn(shard uint8, is func(step uint8) bool) (commits uint8) {
	for c := range uint8(2) {
		if b := shard - c; b < 2 && is(w.branch[c][b]) {
			commits |= 1 << c
		}
	}
	return commits
}

func (w *barrierWorld) visibleOn(shard uint8) uint8 {
	return w.commitsOn(shard, func(step uint8) bool { return step == branchCommitted })
}

func (w *barrierWorld) preparedOn(shard uint8) uint8 {
	return w.commitsOn(shard, func(step uint8) bool { return step == branchPrepared })
}

func (m *barrierModel) isLocked(w *barrierWorld, shard uint8) bool {
	return w.commitsOn(shard, func(step uint8) bool {
		return step == branchPassed || step == branchPrepared || step == branchHalfway && m.stampWhenHeld
	}) != 0
}

func (m *barrierModel) isClosed(w *barrierWorld, shard uint8) bool {
	for i, read := range m.shards {
		if read == shard && w.closed[i] {
			return true
		}
	}
	return false
}

// commit gives next the states after one step of commit c.
func (m *barrierModel) commit(w barrierWorld, c uint8, next func(barrierWorld)) {
	decider, other := w.branch[c][0], w.branch[c][1]
	for b, step := range w.branch[c] {
		n, shard := w, c+uint8(b)
		n.branch[c][b]++
		switch takesLock := (step == branchOpen) == m.stampWhenHeld; {
		case step >= branchPassed:
		case !takesLock:
			n.stamp[shard].value = 1 + c
			if m.stampIsNew && c == 0 {
				n.stamp[shard].value += 2 * w.passes
			}
			next(n)
		case !m.isClosed(&w, shard):
			next(n)
		}
	}
	n := w
	switch {
	case decider == branchPassed && (other == branchPrepared || !m.passAllFirst || !m.prepareFirst && other == branchPassed):
		n.branch[c][0] = branchCommitted
		next(n)
	case decider == branchCommitted && other == branchPrepared:
		n.branch[c][1] = branchCommitted
		next(n)
	case other == branchCommitted && w.stamp[c+1].start == 0: // a standby is promoted that lacks COMMIT PREPARED
		n.branch[c][1], n.stamp[c+1].start = branchPrepared, 1
		if !w.begun { // the reader's sessions would be lost
			next(n)
		}
	}
	if n = w; other == branchPassed && decider >= branchPassed {
		n.branch[c][1] = branchPrepared
		next(n)
	}
	if n = w; c == 0 && w.passes == 0 && decider == branchPassed && other == branchPassed {
		n.branch[c], n.passes = [2]uint8{}, 1
		next(n)
	}
}

// fetchStamp gives next the states after one step of fetching the quiet stamp of the reader's shard i. Any client of
// the sidecar may do that at any time.
func (m *barrierModel) fetchStamp(w barrierWorld, i int, next func(barrierWorld)) {
	shard := m.shards[i]
	isFree := !m.tryLock || !m.isLocked(&w, shard)
	switch {
	case !w.fetching[i] && (m.readThenTry || isFree):
		w.fetching[i], w.fetched[i] = true, w.stamp[shard]
	case !w.fetching[i]:
		return
	case !m.readThenTry:
		w.quiet[i], w.fetching[i], w.fetched[i] = w.stamp[shard], false, shardStamp{}
	case isFree:
		w.quiet[i], w.fetching[i], w.fetched[i] = w.fetched[i], false, shardStamp{}
	default:
		w.fetching[i], w.fetched[i] = false, shardStamp{}
	}
	next(w)
}

// read gives next the states after one step of the reader on its shard i. It has two there.
func (m *barrierModel) read(w barrierWorld, i int, next func(barrierWorld)) {
	shard, isFirst := m.shards[i], w.step[i] == 0
	n := w
	n.step[i]++
	switch m.kind {
	case readsByStamps:
		want, found := w.carried[i], w.stamp[shard]
		if !m.stampsFirst {
			want = w.quiet[i]
		}
		if isFirst == m.compareAfter {
			n.snapshot[i] = w.visibleOn(shard)
		} else if found.value != want.value || m.compareStart && found.start != want.start {
			return // the statement is repeated, which is a reader that begins later
		}
	case readsBehindBarrier:
		if isFirst && m.isLocked(&w, shard) || !isFirst && m.closeAllFirst && w.step[1-i] == 0 {
			return
		}
		if n.closed[i] = isFirst; !isFirst {
			n.snapshot[i] = w.visibleOn(shard)
		}
	case readsOneShard, readsStandby:
		marksEarly := m.kind == readsStandby && !m.markAfterWait
		if isFirst && m.awaitPrepared {
			n.awaited = w.preparedOn(shard)
		} else if w.awaited&w.preparedOn(shard) != 0 {
			return
		}
		if isFirst == marksEarly { // a standby may have replayed no more than the position
			n.snapshot[i] = w.visibleOn(shard)
		}
	}
	next(n)
}

// steps gives next all states that follow w.
func (m *barrierModel) steps(w barrierWorld, next func(barrierWorld)) {
	m.commit(w, 0, next)
	m.commit(w, 1, next)
	if n := w; !w.begun {
		n.begun, n.carried, n.heard = true, w.quiet, w.visibleOn(0)|w.visibleOn(1)|w.visibleOn(2)
		next(n)
	}
	for i := range m.shards {
		if m.kind == readsByStamps && (!w.begun || !m.stampsFirst) {
			m.fetchStamp(w, i, next)
		}
		if w.begun && w.step[i] < 2 {
			m.read(w, i, next)
		}
	}
}

// search returns whether some reader lacks a part of a commit that it has seen or heard of. answers counts the states
// in which the reader has its answer, by the commits that it has seen.
func (m *barrierModel) search() (torn bool, answers map[uint8]int) {
	first := barrierWorld{quiet: [2]shardStamp{unknownStamp, unknownStamp}}
	known, queue := map[barrierWorld]bool{first: true}, []barrierWorld{first}
	answers = map[uint8]int{}
	for ; len(queue) > 0; queue = queue[1:] {
		w := queue[0]
		if w.step[0] < 2 || len(m.shards) == 2 && w.step[1] < 2 {
			m.steps(w, func(n barrierWorld) {
				if !known[n] {
					known[n], queue = true, append(queue, n)
				}
			})
			continue
		}
		seen := w.snapshot[0] | w.snapshot[1]
		answers[seen]++
		for i, shard := range m.shards {
			owed := (seen | w.heard) & w.commitsOn(shard, func(uint8) bool { return true })
			if owed&^w.snapshot[i] != 0 {
				return true, answers
			}
		}
	}
	return false, answers
}

// barrierModels returns a model for each set of shards that a reader of the kind can have.
func barrierModels(rules barrierRules, kind readerKind) []barrierModel {
	if kind == readsOneShard || kind == readsStandby {
		return []barrierModel{{rules, kind, []uint8{1}}, {rules, kind, []uint8{2}}}
	}
	return []barrierModel{{rules, kind, []uint8{0, 1}}, {rules, kind, []uint8{1, 2}}, {rules, kind, []uint8{0, 2}}}
}

// Promise P10: in no order of steps does a reader see a part of a commit, or hear of it, and miss another part.
func TestSearchOfTheBarrier(t *testing.T) {
	for kind := range readsStandby + 1 {
		for _, m := range barrierModels(allBarrierRules(), kind) {
			torn, answers := m.search()
			if torn {
				t.Errorf("a reader of kind %d on the shards %v sees half of a commit", kind, m.shards)
			}
			if answers[0] == 0 || answers[0b10] == 0 {
				t.Errorf("a reader of kind %d on the shards %v answers only with %v", kind, m.shards, answers)
			}
		}
	}
}

func TestSearchNeedsEachRuleOfTheBarrier(t *testing.T) {
	for _, c := range []struct {
		name string
		kind readerKind
		off  func(*barrierRules)
	}{
		{"passing on all shards first", readsByStamps, func(r *barrierRules) { r.passAllFirst = false }},
		{"the same, at the barrier", readsBehindBarrier, func(r *barrierRules) { r.passAllFirst = false }},
		{"preparing before the decision", readsOneShard, func(r *barrierRules) { r.prepareFirst = false }},
		{"setting the stamp under the lock", readsByStamps, func(r *barrierRules) { r.stampWhenHeld = false }},
		{"a new stamp for a second pass", readsByStamps, func(r *barrierRules) { r.stampIsNew = false }},
		{"trying the lock", readsByStamps, func(r *barrierRules) { r.tryLock = false }},
		{"reading the stamp before the try", readsByStamps, func(r *barrierRules) { r.readThenTry = false }},
		{"having all stamps beforehand", readsByStamps, func(r *barrierRules) { r.stampsFirst = false }},
		{"comparing after the snapshot", readsByStamps, func(r *barrierRules) { r.compareAfter = false }},
		{"comparing the server's start", readsByStamps, func(r *barrierRules) { r.compareStart = false }},
		{"closing on all shards first", readsBehindBarrier, func(r *barrierRules) { r.closeAllFirst = false }},
		{"waiting for prepared branches", readsOneShard, func(r *barrierRules) { r.awaitPrepared = false }},
		{"reading the position after the wait", readsStandby, func(r *barrierRules) { r.markAfterWait = false }},
	} {
		rules, found := allBarrierRules(), false
		c.off(&rules)
		for _, m := range barrierModels(rules, c.kind) {
			if found, _ = m.search(); found {
				break
			}
		}
		if !found {
			t.Errorf("without %s, no reader sees half of a commit", c.name)
		}
	}
}
