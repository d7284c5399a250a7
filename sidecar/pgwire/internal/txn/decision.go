package txn

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

const undoDecisionSQL = "rollback to savepoint ringside_decision"

// earlyDecision is the row of ringside.decision that a branch was sent with its fence, which saves a round trip. It is
// a guess: that the branches which were sent writes have changed rows, and none of them cached ones. It stands only if
// the row service asks for the very same statement before any other. Otherwise it is rolled back.
type earlyDecision struct {
	sql string // empty: there is none
	row [][]byte
}

// sendEarlyDecision returns the session that it has sent the guess to, or nil if there is no likely one.
func (x committer) sendEarlyDecision(sessions []*Session) *Session {
	t := x.m.topology()
	if x.effects&^(bind.Writes|bind.Locks|bind.Traces) != 0 || slices.ContainsFunc(sessions, (*Session).hasReported) {
		return nil // in a transaction that has become READ ONLY, the guess itself would fail
	}
	guessed := make([]branchFacts, len(sessions))
	for i, s := range sessions {
		guessed[i] = s.facts(t, origin.BranchState{Wrote: s.likelyWriter(), HasRoom: true})
	}
	how, err := planCommit(guessed)
	if err != nil || len(how.writers) < 2 {
		return nil
	}
	changes := make([]origin.BranchChanges, len(how.writers))
	for n, i := range how.writers {
		changes[n].Shard = sessions[i].Shard()
	}
	decider := sessions[how.writers[0]]
	decider.decision.sql = origin.DecideSQL(t.Epoch, changes)
	backend.Query(decider.Backend, "savepoint ringside_decision; "+decider.decision.sql, backend.Collect)
	return decider
}

func (s *Session) facts(t *topology.Topology, state origin.BranchState) branchFacts {
	return branchFacts{BranchState: state, shard: s.Shard(), home: s.Shard() == t.Home(), effects: s.effects}
}

// undoDecision sends the rollback of an early decision, if the session has one.
func (s *Session) undoDecision() {
	if s.decision.sql != "" {
		backend.Query(s.Backend, undoDecisionSQL, backend.Discard)
		s.decision = earlyDecision{}
	}
}

// execForService runs statements of the row service, and returns their last row.
func (s *Session) execForService(sql string) ([][]byte, error) {
	if early := s.decision; early.sql == sql {
		s.decision = earlyDecision{}
		return early.row, nil
	}
	s.undoDecision()
	backend.Query(s.Backend, sql, backend.Collect)
	err := s.Settle()
	return s.TakeLastRow(), err
}
