package forecast

import (
	"math"

	"ringside/internal/sql/plan"
)

// transactions is how the statements of a workload are taken to fall into explicit transactions.
type transactions struct {
	all, writing float64
	// reads is the cacheable ones of each, on average.
	reads float64
	// afterWrite is the share of all cacheable reads that follow a write in their transaction.
	afterWrite float64
	// strict and relaxed are the shares whose transaction names a level above READ COMMITTED, or that level.
	strict, relaxed float64
	assumptions     assumptions
}

func transactionsOf(w *workload, a assumptions) transactions {
	t := transactions{all: w.callsOf(func(st *statement) bool { return st.begins }), assumptions: a}
	reads := w.callsOf(func(st *statement) bool { return st.kind == read })
	if t.all == 0 || reads == 0 {
		return t
	}
	writes := w.callsOf(func(st *statement) bool { return st.kind == write })
	t.writing = min(t.all, writes/a.writesPerCommit)
	t.reads = min(reads/t.all, a.readsPerTransaction)
	t.afterWrite = t.writing * min(a.readsAfterWrite, t.reads/2) / reads

	// With more transactions than writes, some only read. An application that has those mostly begins one for every
	// read, so the levels that they name cover as many reads as they can.
	covered := t.reads
	if t.all > writes {
		covered = min(reads/t.all, mostReadsPerTransaction)
	}
	shareAt := func(level plan.Isolation) float64 {
		naming := w.callsOf(func(st *statement) bool { return st.isolation == level })
		return min(min(naming, t.all)*covered/reads, 1)
	}
	t.strict = shareAt(plan.HigherIsolation)
	t.relaxed = shareAt(plan.ReadCommitted)
	return t
}

// readCommitted returns the share of a read's calls that run at READ COMMITTED.
func (t transactions) readCommitted(st *statement) float64 {
	if st.level.isStrict(t.assumptions) {
		return t.relaxed
	}
	return 1 - t.strict
}

// eligible returns the share of a read's calls that their transactions let look into the cache.
func (t transactions) eligible(st *statement) float64 {
	return t.readCommitted(st) * (1 - t.afterWrite)
}

// spared returns the share of a framing statement's calls that never reach the database, if hitRate of the reads do
// not. Those are the calls whose transaction has only such reads, and the calls of set_config that are for a session.
func (t transactions) spared(st *statement, hitRate float64) float64 {
	share := hitRate
	if t.all > 0 {
		share = (1 - t.writing/t.all) * math.Pow(hitRate, max(t.reads, 1))
	}
	forSession := t.forSession(st)
	return forSession + (1-forSession)*share
}

// forSession returns the share of a framing statement's calls that change a setting of the session. The statistics
// hide the arguments of set_config, so one call in each explicit transaction is taken to be local.
func (t transactions) forSession(st *statement) float64 {
	if !st.callsSetConfig {
		return 0
	}
	return max(1-t.all/st.calls, 0)
}
