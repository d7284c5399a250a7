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
	servers, left uint8 // that have its token, and those of them that the present step has yet to reach
	ends          bool  // the token: the trigger has fired
	cutOff        bool  // it reaches no cache server, and relies on the outbox
	epoch         uint8 // of the view that it has read
}

type outboxWorker struct {
	step          uint8 // idle, looked or cleaned
	shard, phase  uint8
	writers, left uint8 // whose rows it has seen; the servers to clean
}

// workerIndex is the worker's place in poison and in the waits of a link, after the writers'.
const workerIndex = 2

// cleans returns where the views of some shards have a writer clean. Not ok: it has to wait for the next phase.
func (z *tokenSearch) cleans(shards uint8) (servers uint8, ok bool) {
	for i, sh := range z.now.shards {
		switch {
		case shards&(1<<i) == 0:
		case z.ring.copies[sh.phase].Frozen && z.keeps(ruleWaitFrozen):
			return 0, false
		case !z.keeps(ruleNoShardInName):
			servers |= 1 << i
		default:
			servers |= z.ring.cleans(sh.phase)
		}
	}
	return servers, true
}

func (z *tokenSearch) beginWrite(k int) {
	s, kind := &z.now, z.writers[k]
	w := tokenWriter{begun: true, shards: kind.shards, ends: true}
	if w.shards == 0 {
		w.shards = s.owner()
	}
	for i, sh := range s.shards {
		w.ends = w.ends && (kind.token == catalogToken || w.shards&(1<<i) == 0 || sh.trigger != 0)
	}
	if z.epochs[max(s.epoch, 1)-1].State == "" && !z.keeps(ruleWhateverTopology) {
		w.ends = false
	}
	if kind.fenced {
		var ok bool
		if w.servers, ok = z.cleans(w.shards); !ok {
			return
		}
		w.left, w.epoch = w.servers, s.epoch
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
		if servers, ok := z.cleans(shards); ok {
			finish("writer %d reads the views", func(n *tokenState) {
				n.writers[k].servers, n.writers[k].left, n.writers[k].epoch = servers, servers, n.epoch
			})
		}
	case flushResults:
		finish("writer %d's shard is flushed", func(n *tokenState) { n.flushed = true })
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

// reachServers poisons or cleans the token on one server after the other.
func (z *tokenSearch) reachServers(k int, step writerStep) {
	w, token := z.now.writers[k], z.writers[k].token
	reached := func(n *tokenState, servers uint8) {
		if n.writers[k].left &^= servers; n.writers[k].left == 0 {
			n.writers[k].at, n.writers[k].left = w.at+1, w.servers
		}
	}
	if w.left == 0 || !w.ends || w.cutOff || step == poisonToken && !z.keeps(rulePoison) ||
		step == cleanToken && !z.keeps(ruleClean) {
		z.by(k, "writer %d goes on", func(n *tokenState) { reached(n, w.left) })
		return
	}
	what := "writer %d cleans"
	if step == poisonToken {
		what = "writer %d poisons"
	}
	z.ring.each(w.left, func(server uint8) {
		z.by(k, what, func(n *tokenState) {
			switch e := &n.tokens[token][server]; {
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
			reached(n, 1<<server)
		})
	})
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
	case z.writers[k].fenced && w.ends && !w.cutOff && !n.poisonLost && !z.ddlUnderWay():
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
	n.writers[k] = tokenWriter{begun: true, at: w.at}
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
			if servers, ok := z.cleans(1 << i); ok && sh.outbox != 0 {
				z.by(i, "the worker reads the outbox of shard %d", func(n *tokenState) {
					n.worker = outboxWorker{looked, uint8(i), sh.phase, sh.outbox, servers}
				})
			}
		}
	case w.left != 0 && z.keeps(ruleWorkerCleans):
		z.ring.each(w.left, func(server uint8) {
			z.step("the worker cleans", func(n *tokenState) {
				for k, kind := range z.writers {
					if e := &n.tokens[kind.token][server]; w.writers&(1<<k) != 0 {
						*e = without(*e, workerIndex)
					}
				}
				n.worker.left &^= 1 << server
				n.link.beginWait(workerIndex)
			})
		})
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
