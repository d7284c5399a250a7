package commit

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file has a commit on several shards pass the barrier that orders it against the snapshots of readers.
// txn/barrier.go has the protocol, and the side of the readers.

const (
	// BarrierTry is the wait of the first try. It covers the moment for which one's own side holds a lock exclusively.
	BarrierTry = 3 * time.Millisecond
	// UndoBarrierSQL takes back what has followed BarrierSavepoint.
	UndoBarrierSQL = "rollback to savepoint ringside_barrier; release savepoint ringside_barrier"
)

var (
	// BarrierSavepoint precedes a try at the barrier.
	BarrierSavepoint = wire.Own("savepoint ringside_barrier")

	passBarrierStatement = wire.Own("select ringside.pass_barrier($1)")

	errReadOnly = sqlerr.Refuse(sqlerr.NotSupported, "Leave out SET TRANSACTION READ ONLY.",
		"a transaction that has changed several shards cannot commit after it has become read-only")
)

func (b *Branch) askToPass(limit time.Duration) *backend.Answer {
	return b.Ask(passBarrierStatement, wire.Int4(uint32(max(limit.Milliseconds(), 1)))) // 0 would mean no limit
}

func hasPassed(a *backend.Answer) bool { return a != nil && a.Done && wire.IsTrue(a.Rows[0][0]) }

// tryBarrier sends the first tries behind the fences, so that they take no round trip. It leaves out the branches that
// seem to have changed nothing, and a single one that has.
func (r *run) tryBarrier() {
	likely := slices.DeleteFunc(slices.Clone(r.Branches), func(b *Branch) bool {
		return !b.likelyWriter() && !b.Effects.Has(bind.Alters)
	})
	if len(likely) < 2 {
		return
	}
	for _, b := range likely {
		b.Post(BarrierSavepoint, wire.NoArguments)
		b.barrierTry = b.askToPass(BarrierTry)
	}
}

// passBarrier returns when all writers have passed. The tries have been answered.
func (r *run) passBarrier(writers []*Branch) error {
	byShard := func(a, b *Branch) int { return cmp.Compare(a.Shard(), b.Shard()) }
	writers = slices.SortedFunc(slices.Values(writers), byShard)
	first := slices.IndexFunc(writers, func(b *Branch) bool { return !hasPassed(b.barrierTry) })
	if first < 0 {
		return nil
	}
	for _, b := range r.Branches {
		if b.barrierTry != nil && !slices.Contains(writers[:first], b) {
			backend.Query(b.Backend, UndoBarrierSQL, backend.Discard)
			b.decision = earlyDecision{} // it has followed the savepoint
		}
	}
	// The fence has limited each statement to WriteTimeout.
	turn := min(r.cfg.BarrierTurn, cmp.Or(r.cfg.WriteTimeout/2, r.cfg.BarrierTurn))
	end := r.deps.Runner.Now().Add(r.cfg.BarrierTimeout)
	for rest := writers[first:]; len(rest) > 0; {
		if r.deps.Runner.Now().After(end) {
			return sqlerr.Refuse(sqlerr.Serialization, "Repeat the transaction.",
				"could not serialize access: readers have kept the commit waiting on shard %s for %v",
				rest[0].Shard(), r.cfg.BarrierTimeout)
		}
		answer := rest[0].askToPass(turn)
		if err := cmp.Or(rest[0].Settle(), r.Task.Interrupted()); err != nil {
			return err
		}
		if answer.Rows[0][0] == nil {
			return errReadOnly
		}
		if hasPassed(answer) {
			rest = rest[1:]
		}
	}
	return nil
}
