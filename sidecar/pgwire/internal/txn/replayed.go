package txn

import (
	"bytes"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// maxReplayedBytes bounds the memory of a transaction's replayed statements, in bytes.
const maxReplayedBytes = 1 << 20

// errReplayOverflow refuses a further shard to a transaction whose replayed statements did not all fit into memory.
var errReplayOverflow = sqlerr.Refuse(sqlerr.NotSupported, "Release savepoints sooner, or split the transaction.",
	"the transaction has too many savepoints and settings to repeat them on another shard")

// replayedStatements lists the statements that shape a transaction, such as BEGIN, SET and SAVEPOINT, which each of its
// sessions must run. A session runs them only when it is next used. It does nothing meanwhile, so a savepoint that is
// set late covers the same work.
type replayedStatements struct {
	// steps has the transaction's BEGIN, SET and savepoint statements, in the order in which sessions run them.
	steps []step
	// size is the estimated memory of the statements in bytes, including those that did not fit.
	size int
	// overflowed is true if a statement was left out for lack of room. No other session can then be brought up to date.
	overflowed bool
}

// step is one statement that each session of a transaction must run. It reads and writes no table: it is BEGIN, SET, a
// savepoint command, or a call of set_config.
type step struct {
	// statement has the SQL text and the types of its parameters.
	statement *wire.Statement
	// arguments has the statement's parameter values, encoded as in a Bind message.
	arguments []byte
	// plan is the plan of a client's statement, or nil for a statement of the sidecar's own.
	plan *plan.Statement
	// locals are the settings that the statement is known to set until the transaction ends, as SET LOCAL does, with
	// their values. It is nil if none are known.
	locals []plan.Setting
}

// size estimates the memory of the recorded statement and its arguments, in bytes.
func (s step) size() int { return 256 + len(s.statement.SQL) + len(s.arguments) }

// add appends a copy of st and of arguments, the encoded parameters of its Bind. It reports false, and marks the list
// as overflowed, if there is no room.
func (p *replayedStatements) add(st *exec.Statement, arguments []byte) bool {
	if p.size += (step{statement: &st.Statement, arguments: arguments}).size(); p.size > maxReplayedBytes {
		p.overflowed = true
		return false
	}
	copied := &wire.Statement{SQL: bytes.Clone(st.SQL), Types: st.Types}
	p.steps = append(p.steps, step{statement: copied, arguments: bytes.Clone(arguments), plan: st.Plan})
	return true
}

// truncate drops the recorded statements from index first on, so that no further session replays them.
func (p *replayedStatements) truncate(first int) {
	for _, s := range p.steps[first:] {
		p.size -= s.size()
	}
	p.steps = slices.Delete(p.steps, first, len(p.steps))
}

// replay sends s those of the transaction's BEGIN, SET and savepoint statements that it has not run yet, after any
// statement that was deferred for it. It does not wait.
func (p *replayedStatements) replay(s *Session) {
	// A statement that has failed in the sidecar's own portal would keep that portal until ROLLBACK TO has run.
	if s.Status() == wire.StatusFailed {
		s.CloseOwnPortal()
	}
	s.postDeferred()
	saves := false
	for _, step := range p.steps[s.replayed:] {
		s.Post(step.statement, step.arguments)
		saves = saves || step.plan != nil && step.plan.Kind == plan.Savepoint
	}
	if saves {
		s.SpareSent()
	}
	s.replayed = len(p.steps)
}

// releasedFrom returns the index of the step that set the savepoint name, if only rollbacks to it lie between that step
// and the last one. Otherwise it returns -1. The last step must be the RELEASE of name.
func (p *replayedStatements) releasedFrom(name string) int {
	for i := len(p.steps) - 2; i >= 0; i-- {
		switch st := p.steps[i].plan; {
		case st == nil || st.Name != name:
			return -1
		case st.Kind == plan.Savepoint:
			return i
		case st.Kind != plan.RollbackTo:
			return -1
		}
	}
	return -1
}

// endsWithResetAll reports whether the last of the client's recorded BEGIN, SET and savepoint statements is RESET ALL.
// It ignores the statements that the sidecar has added.
func (p *replayedStatements) endsWithResetAll() bool {
	for _, s := range slices.Backward(p.steps) {
		if s.plan != nil {
			return s.plan.Reset == plan.ResetAll
		}
	}
	return false
}

// ownStep wraps sql, a statement of the sidecar's own, so that it can be recorded as a step. It has no plan.
func ownStep(sql string) *exec.Statement {
	return &exec.Statement{Statement: wire.Statement{SQL: []byte(sql)}}
}
