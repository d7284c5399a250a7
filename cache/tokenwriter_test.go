//go:build !race

package cache

import "slices"

// The writers in the model of tokenmodel_test.go, and the worker that sees to the outboxes.

type writerStep uint8

const (
	poisonToken writerStep = iota
	firstCommit            // of the deciding branch, which is on the first shard
	lastCommit
	readViews // of a writer that has held none
	cleanToken
	flushResults
	renewSnapshots
	acknowledge
)

// A writerKind is the program of a writer.
type writerKind struct {
	token    uint8
	steps    []writerStep
	shards   uint8 // a set; 0: the owner of the rows that move
	fenced   bool  // it holds its shards' views until the commit
	replaces bool  // the view

	oldValue, newValue uint8 // the token of the row's keyed value, as a set; 0: the query does not read that value
	bulk               bool  // it truncates the table, or changes too many rows to report their values
}

// The kinds of writers. A direct write counts as acknowledged when the WAL reader has dealt with it, and direct DDL
// when every sidecar has read the catalogs again.
var (
	sidecarWriter  = writerKind{fenced: true, steps: []writerStep{poisonToken, lastCommit, cleanToken, acknowledge}}
	twoPhaseWriter = writerKind{
		fenced: true, shards: 3, steps: []writerStep{poisonToken, firstCommit, lastCommit, cleanToken, acknowledge},
	}
	directWriter = writerKind{steps: []writerStep{lastCommit, readViews, cleanToken, acknowledge}}
	// missedWriter is a direct one whose part of the WAL is lost.
	missedWriter = writerKind{steps: []writerStep{lastCommit, flushResults, acknowledge}}
	revoke       = writerKind{
		token: catalogToken, shards: 3, steps: []writerStep{lastCommit, readViews, cleanToken, acknowledge},
	}
	replaceView         = writerKind{token: catalogToken, shards: 3, replaces: true, steps: revoke.steps}
	replaceViewDirectly = writerKind{
		token: catalogToken, shards: 3, replaces: true, steps: []writerStep{lastCommit, renewSnapshots, acknowledge},
	}
)

func (w writerKind) of(token uint8) writerKind {
	w.token = token
	return w
}

func (w writerKind) on(shards uint8) writerKind {
	w.shards = shards
	return w
}

func (w writerKind) changing(oldValue, newValue uint8) writerKind {
	w.oldValue, w.newValue = oldValue, newValue
	return w
}

func (w writerKind) within(token uint8) writerKind { return w.changing(1<<token, 1<<token) }

func (w writerKind) inBulk() writerKind {
	w.bulk = true
	return w
}

// early returns the writer with a step moved ahead of its last commit.
func (w writerKind) early(steps ...writerStep) writerKind {
	rest := slices.DeleteFunc(slices.Clone(w.steps), func(s writerStep) bool { return slices.Contains(steps, s) })
	w.steps = slices.Insert(rest, slices.Index(rest, lastCommit), steps...)
	return w
}

type tokenWriter struct {
	begun         bool
	at            uint8 // in its steps
	shards        uint8
	tokens        uint8        // that the triggers have reported, a set
	entries, left tokenEntries // of those tokens, and those that the present step has yet to reach
	cutOff        bool         // it reaches no cache server, and relies on the outbox
	epoch         uint8        // of the view that it has read
}

type outboxWorker struct {
	step         uint8 // idle, looked or cleaned
	shard, phase uint8
	writers      uint8        // whose rows it has seen
	left         tokenEntries // to clean
}

// workerIndex is the worker's place in poison and in the waits of a link, after the writers'.
const workerIndex = 2

func (z *tokenSearch) beginWrite(k int) {
	s, kind := &z.now, z.writers[k]
	w := tokenWriter{begun: true, shards: kind.shards}
	if w.shards == 0 {
		w.shards = s.owner()
	}
	w.tokens = z.tokensReported(kind, w.shards)
	if z.epochs[max(s.epoch, 1)-1].State == "" && !z.keeps(ruleWhateverTopology) {
		w.tokens = 0
	}
	if kind.fenced {
		var ok bool
		if w.entries, ok = z.entriesToEnd(w.tokens, w.shards); !ok {
			return
		}
		w.left, w.epoch = w.entries, s.epoch
	}
	z.by(k, "writer %d begins", func(n *tokenState) { n.writers[k] = w })
}

func (z *tokenSearch) write(k int) {
	w, kind := z.now.writers[k], z.writers[k]
	if !w.begun {
		z.beginWrite(k)
		return
	}
	if int(w.at) == len(kind.steps) {
		return
	}
	finish := func(what string, change func(n *tokenState)) {
		z.by(k, what, func(n *tokenState) {
			n.writers[k].at++
			change(n)
		})
	}
	switch step := kind.steps[w.at]; step {
	case poisonToken, cleanToken:
		z.reachServers(k, step)
	case firstCommit:
		finish("writer %d commits the deciding branch", func(n *tokenState) { z.commit(n, k, 1) })
	case lastCommit:
		shards := w.shards
		if slices.Contains(kind.steps, firstCommit) {
			shards = 2
		}
		finish("writer %d commits", func(n *tokenState) { z.commit(n, k, shards) })
	case readViews:
		shards := w.shards
		if kind.token == catalogToken {
			shards = homeShard
		}
		if entries, ok := z.entriesToEnd(w.tokens, shards); ok {
			finish("writer %d reads the views", func(n *tokenState) {
				n.writers[k].entries, n.writers[k].left, n.writers[k].epoch = entries, entries, n.epoch
			})
		}
	case flushResults:
		finish("writer %d's shard is flushed", func(n *tokenState) { n.flushed |= w.shards })
	case renewSnapshots:
		finish("the snapshots from before writer %d expire", func(n *tokenState) {
			for i, c := range n.snapshots {
				if c.catalogStamp != z.catalogs() {
					n.snapshots[i] = catalogSnapshot{}
				}
			}
		})
	case acknowledge:
		finish("writer %d is acknowledged", func(n *tokenState) { z.acknowledge(n, k) })
	}
}

// reachServers poisons or cleans one entry after the other.
func (z *tokenSearch) reachServers(k int, step writerStep) {
	w := z.now.writers[k]
	reached := func(n *tokenState, entries tokenEntries) {
		if n.writers[k].left &^= entries; n.writers[k].left == 0 {
			n.writers[k].at, n.writers[k].left = w.at+1, w.entries
		}
	}
	if w.left == 0 || w.cutOff || step == poisonToken && !z.keeps(rulePoison) ||
		step == cleanToken && !z.keeps(ruleClean) {
		z.by(k, "writer %d goes on", func(n *tokenState) { reached(n, w.left) })
		return
	}
	what, everyCopy := "writer %d cleans", ruleCleanEveryCopy
	if step == poisonToken {
		what, everyCopy = "writer %d poisons", rulePoisonEveryCopy
	}
	for member := range members(w.left) {
		z.by(k, what, func(n *tokenState) {
			switch e := n.entry(member); {
			case !z.reaches(member, everyCopy):
			case step == poisonToken:
				*e = poisonedBy(*e, k)
			case z.keeps(rulePoisonIsASet):
				*e = without(*e, k)
			default:
				*e = modelEntry{}
			}
			if step == cleanToken {
				n.link.beginWait(k)
			}
			reached(n, 1<<member)
		})
	}
	if z.unreachable {
		z.by(k, "writer %d reaches no cache server", func(n *tokenState) {
			if n.writers[k].cutOff = true; step == cleanToken {
				z.remember(n, k, z.lateOutboxes(k))
			}
		})
	}
}

// lateOutboxes returns the shards that must withhold the token of a writer whose clean has failed. Its rows may have
// moved since the commit.
func (z *tokenSearch) lateOutboxes(k int) uint8 {
	switch shards := z.now.writers[k].shards; {
	case z.writers[k].token == catalogToken:
		return homeShard
	case z.keeps(ruleLateOutbox):
		return shards | z.shardsRead(z.now.owner())
	default:
		return shards
	}
}

func (z *tokenSearch) remember(n *tokenState, k int, shards uint8) {
	for i := range n.shards {
		if sh := &n.shards[i]; shards&(1<<i) != 0 && z.keeps(ruleOutbox) {
			sh.unaware = sh.unaware || sh.outbox == 0
			sh.outbox |= 1 << k
		}
	}
}

func (z *tokenSearch) commit(n *tokenState, k int, shards uint8) {
	w, made := n.writers[k], commits(shards)<<(2*k)
	n.committed |= made
	switch {
	case w.cutOff && (shards == 1 || z.keeps(ruleOutboxOfEachBranch)):
		z.remember(n, k, shards)
	case z.writers[k].fenced && w.tokens != 0 && !w.cutOff && !n.poisonLost && !z.ddlUnderWay():
		n.underPoison |= made
	}
}

// ddlUnderWay reports whether DDL is committed and not acknowledged, and that excuses a stale read.
func (z *tokenSearch) ddlUnderWay() bool {
	return !z.strictDDL && z.now.committed&z.replacing()&^z.now.acked != 0
}

func (z *tokenSearch) acknowledge(n *tokenState, k int) {
	w := n.writers[k]
	waiting := (n.shards[0].outbox|n.shards[1].outbox)&(1<<k) != 0
	if waiting && z.keeps(ruleOutboxHold) { // all earlier confirmations have expired
		n.shards[0].unaware, n.shards[1].unaware, n.oldMap = false, false, false
	}
	slow := n.epoch > w.epoch+1 && z.keeps(ruleNearGuard) // it reads the view again
	if z.keeps(ruleNearWait) && (z.epochs[w.epoch].NearWrites > 0 || slow && z.epochs[n.epoch].NearWrites > 0) {
		n.link.endWait(k)
	}
	n.writers[k] = tokenWriter{begun: true, at: w.at, tokens: w.tokens}
	switch made := n.committed & commitsOf(k); {
	case z.writers[k].replaces:
		n.acked, n.duringDDL = n.acked|made|n.duringDDL, 0
	case z.ddlUnderWay():
		n.duringDDL |= made
	default:
		n.acked |= made
	}
	n.underPoison &^= n.acked
}

// work cleans the tokens that an outbox lists, waits for one lease, and removes the rows that it has seen.
func (z *tokenSearch) work() {
	w := z.now.worker
	switch {
	case w.step == idle:
		for i, sh := range z.now.shards {
			var tokens uint8
			for k := range members(sh.outbox) {
				tokens |= z.now.writers[k].tokens
			}
			if entries, ok := z.entriesToEnd(tokens, 1<<i); ok && sh.outbox != 0 {
				z.by(i, "the worker reads the outbox of shard %d", func(n *tokenState) {
					n.worker = outboxWorker{looked, uint8(i), sh.phase, sh.outbox, entries}
				})
			}
		}
	case w.left != 0 && z.keeps(ruleWorkerCleans):
		for member := range members(w.left) {
			z.step("the worker cleans", func(n *tokenState) {
				if z.reaches(member, ruleWorkerCleansEveryCopy) {
					*n.entry(member) = without(*n.entry(member), workerIndex)
				}
				n.worker.left &^= 1 << member
				n.link.beginWait(workerIndex)
			})
		}
	default:
		z.step("the worker removes the rows", func(n *tokenState) {
			if z.keeps(ruleWorkerWaits) {
				n.link.endWait(workerIndex)
			}
			sh := &n.shards[w.shard]
			if !z.keeps(ruleWorkerRemovesSeen) {
				w.writers = sh.outbox
			}
			if sh.phase == w.phase {
				sh.outbox &^= w.writers
			}
			sh.unaware, n.worker = sh.unaware && sh.outbox != 0, outboxWorker{}
		})
	}
}
