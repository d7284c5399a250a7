package txn

import (
	"time"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/rest"
	"ringside/sidecar/topology"
)

// This file connects transactions to package rest. A shard is at rest while no move of rows is open on it. A
// transaction can then take one lock there, the rest fence, in place of an ownership check for each statement.

// restPoll is the interval at which a waiting task checks whether a shard has said if it is at rest.
const restPoll = time.Millisecond

// fencesAll reports whether the lock that keeps rows from leaving a shard may replace the check that the home shard
// owns all rows (exec.CheckAll). On a single database without sharded or reference tables, only statements with unknown
// names get that check. That is no reason to create the objects for that lock there.
func fencesAll(t *topology.Topology) bool { return t.HomeOwnsAll() && needsSchema(t) }

// learnRest waits briefly until the sidecar has heard whether a move of rows is open on the shards of p. The answer may
// be missing after a start or a move. Call it before choosing a session.
//
// Only a transaction block under READ COMMITTED waits. Where no move is open, it can take a lock that keeps rows from
// leaving the shard. Without that lock, a move that begins later would fail it.
func (tx *Transaction) learnRest(p exec.Placement) error {
	spreads := p.Method != plan.NoMethod
	needsOwner := spreads || p.Check == exec.CheckKeys || p.Check == exec.CheckAll && fencesAll(tx.m.topology())
	if !tx.explicit || !needsOwner || tx.aboveReadCommitted() {
		return nil
	}
	for tx.m.expectsRest(p.Shard, spreads) {
		if err := tx.c.task.Sleep(restPoll); err != nil {
			return err
		}
	}
	return nil
}

// expectsRest reports whether shard has just been asked if it is at rest, that is, takes part in no move of rows, so
// that its answer is still worth waiting for. If all is true, it reports whether that is so for any shard. It also
// sends the question to each of those shards that is not known to be at rest and has not been asked lately.
func (m *Manager) expectsRest(shard string, all bool) (expects bool) {
	t := m.topology()
	for i := range t.Shards {
		if name := t.Shards[i].Name; all || name == shard {
			expects = m.resting.Expects(t, name) || expects
		}
	}
	return expects
}

// Fence takes, if it can, the lock that keeps rows from leaving the shard until the transaction ends. It reports
// whether the next statement can rely on the shard to own all that t gives it, and so needs no check of that. Call it
// before each statement that would need that check. A true result is counted in the statistic FencedStatements.
func (s *Session) Fence(t *topology.Topology) bool {
	fenced := s.takeFence(t)
	if fenced {
		s.m.deps.Counts.FencedStatements++
	}
	return fenced
}

// TakeFence takes, if it can, the lock that keeps rows from leaving the shard until the transaction ends. Call it
// before a statement sets a savepoint or relies on the shard to own a key, after which the session would decline the
// lock. t is the topology by which the statement was placed.
func (s *Session) TakeFence(t *topology.Topology) { s.takeFence(t) }

// takeFence takes the lock that keeps rows from leaving the shard, unless the transaction has it or must do without. It
// reports whether that lock covers the next statement under t.
func (s *Session) takeFence(t *topology.Topology) bool {
	tx := s.client.tx
	if s.inOwnSavepoint { // The sidecar may roll back to its savepoint, which would release the fence.
		s.rest.Decline()
	}
	if tx.aboveReadCommitted() {
		s.rest.Decline()
		return false
	}
	attempt := rest.Attempt{Topology: t, InBlock: tx.open(), MayFail: s.client.batch.canRetryOwnFailure()}
	return s.rest.Covers(s.m.resting, s.Backend, attempt)
}

// holdsFence reports whether the transaction holds, in this session, the lock that keeps rows from leaving the shard
// until the transaction ends.
func (s *Session) holdsFence() bool { return s.rest.Holds(s.m.resting, s.Backend) }
