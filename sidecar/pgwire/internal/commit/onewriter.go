package commit

import (
	"cmp"

	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a transaction that has changed only one shard. It may have used several, as an UPDATE by primary
// key does when the table is sharded by another column. It then needs no fence on the others, and no second phase.

// askIdle has the branches that seem to have changed nothing confirm that. It takes no round trip if they have.
func (r *run) askIdle() error {
	r.learnt = askedIdle
	r.catchUp()
	for _, b := range r.Branches {
		if !b.likelyWriter() && (!b.knowsWrote() || b.Claims) {
			b.SendRecheck() // the guard knows nothing of a row that was only read
			b.AskWrote()
		}
	}
	return r.settleChecks()
}

func (r *run) commitOneWriter(p Plan) error {
	beside, last := r.onEach(p.Beside), r.onEach(p.Last)
	if err := cmp.Or(firstLost(beside), firstLost(last)); err != nil {
		return err
	}
	for _, b := range beside {
		backend.Query(b.Backend, "commit", backend.Discard)
	}
	err := r.commitIn(r.on(p.Writers[0]), p.Way)
	defer r.Task.Restore(r.Task.Shield())
	_ = backend.SettleAll(beside) // these had nothing to lose
	if err != nil || len(last) == 0 {
		return err
	}
	return afterChanges(r.commitUnchanged(last))
}

// commitIn commits the one branch that may have changed rows.
func (r *run) commitIn(b *Branch, way Way) error {
	b.committing = true
	if !b.Busy() && r.Checks.OwnershipIsOld() {
		if err := cmp.Or(b.Recheck(), r.Task.Interrupted()); err != nil {
			return r.refused(b, err)
		}
	}
	if way == AfterReport {
		return r.commitAfterReport(b, false)
	}
	if stopped, err := r.commitAtOnce(b, way); !stopped {
		return err
	}
	return r.commitAfterReport(b, true)
}

// reliesOnReads reports whether the claims of b must be checked again once the guard holds its locks. The guard knows
// nothing of a row that was only read or locked.
func (r *run) reliesOnReads(b *Branch) bool {
	return (r.Explicit && b.Keys > 1) || (len(r.Branches) > 1 && b.Claims)
}
