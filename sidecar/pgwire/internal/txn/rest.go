package txn

import (
	"time"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/rest"
	"ringside/sidecar/topology"
)

// This file gives package rest its facts.

// restPoll is how often a task looks whether a shard has said if it rests.
const restPoll = time.Millisecond

// fencesAll reports whether the fence is to stand for exec.CheckAll. On one database without placed tables only unknown
// names get that check, which is no reason to give the database the objects of a rest.
func fencesAll(t *topology.Topology) bool { return t.HomeOwnsAll() && needsSchema(t) }

// learnRest precedes the choice of a session. A transaction block waits briefly if the sidecar has yet to hear whether
// its shards rest, as after a start or a move. Without the fence, a move that begins later would fail it.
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

// expectsRest is rest.Shards.Expects for one shard, or for all.
func (m *Manager) expectsRest(shard string, all bool) (expects bool) {
	t := m.topology()
	for i := range t.Shards {
		if name := t.Shards[i].Name; all || name == shard {
			expects = m.resting.Expects(t, name) || expects
		}
	}
	return expects
}

// Fence precedes a statement, and reports whether that can rely on the shard to own all that t gives it.
func (s *Session) Fence(t *topology.Topology) bool {
	fenced := s.takeFence(t)
	if fenced {
		s.m.deps.Counts.FencedStatements++
	}
	return fenced
}

// TakeFence takes the fence ahead of a statement's savepoint or claim, after which the branch would decline it.
func (s *Session) TakeFence(t *topology.Topology) { s.takeFence(t) }

func (s *Session) takeFence(t *topology.Topology) bool {
	tx := s.client.tx
	if s.saved { // the sidecar may roll back to its savepoint
		s.rest.Decline()
	}
	if tx.aboveReadCommitted() {
		s.rest.Decline()
		return false
	}
	attempt := rest.Attempt{Topology: t, InBlock: tx.open(), MayFail: s.client.batch.mayFail()}
	return s.rest.Covers(s.m.resting, s.Backend, attempt)
}

func (s *Session) holdsFence() bool { return s.rest.Holds(s.m.resting, s.Backend) }
