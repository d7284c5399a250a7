package commit

import (
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

const undoDecisionSQL = "rollback to savepoint ringside_decision"

// earlyDecision is the row of ringside.decision that a branch was sent with its fence, which saves a round trip. It is
// a guess: that the branches which were sent writes have changed rows, and none of them cached ones. It stands only if
// the row service asks for the very same statement before any other. Otherwise it is rolled back.
type earlyDecision struct {
	sql string // empty: there is none
	row [][]byte
}

// sendEarlyDecision returns the branch that it has sent the guess to, or nil if there is no likely one.
func (r *run) sendEarlyDecision() *Branch {
	onlyChangesRows := r.Effects&^(bind.Writes|bind.Locks|bind.Traces) == 0
	if !onlyChangesRows || slices.ContainsFunc(r.Branches, (*Branch).HasReported) {
		return nil // in a transaction that has become READ ONLY, the guess itself would fail
	}
	guessed := observeEach(r.Branches)
	for i, b := range guessed {
		guessed[i].BranchState = origin.BranchState{Wrote: b.likelyWriter(), HasRoom: true}
	}
	p, err := planByStates(guessed)
	if err != nil || p.Kind != TwoPhases {
		return nil
	}
	changes := make([]origin.BranchChanges, len(p.Writers))
	for i, name := range p.Writers {
		changes[i].Shard = name
	}
	decider := r.on(p.Writers[0])
	decider.decision.sql = origin.DecideSQL(r.Epoch, changes)
	backend.Query(decider.Backend, "savepoint ringside_decision; "+decider.decision.sql, backend.Collect)
	return decider
}

// undoDecision sends the rollback of an early decision, if the session has one.
func (b *Branch) undoDecision() {
	if b.decision.sql != "" {
		backend.Query(b.Backend, undoDecisionSQL, backend.Discard)
		b.decision = earlyDecision{}
	}
}

// execForService runs statements of the row service, and returns their last row.
func (r *run) execForService(b *Branch, sql string) ([][]byte, error) {
	if early := b.decision; early.sql == sql {
		b.decision = earlyDecision{}
		return early.row, nil
	}
	b.undoDecision()
	if strings.HasPrefix(sql, commitSavepointSQL) { // it prepares anew, after it has let a change of the ring pass
		b.sendWithTriggers(sql)
	} else {
		backend.Query(b.Backend, sql, backend.Collect)
	}
	err := b.Settle()
	return b.TakeLastRow(), err
}
