package txn

import (
	"encoding/json"
	"time"

	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/ddl"
)

// This file applies the fences of package ddl to transactions.

// Receive returns when the loops of a sidecar's managers have acted on a message. It runs on none of them.
func Receive(managers []*Manager, encoded []byte) {
	var m ddl.FenceMessage
	if json.Unmarshal(encoded, &m) != nil {
		return
	}
	if first := managers[0]; m.Outdated != nil {
		first.Schemas.Defer(*m.Outdated)
	} else if m.Lifts() {
		first.Schemas.Renew(first.deps.Runner.Context())
	}
	done := make(chan struct{}, len(managers))
	pending := 0
	for _, manager := range managers {
		if manager.deps.Runner.Submit(func() {
			manager.applyFence(m)
			manager.relays.Follow(func() { done <- struct{}{} }) // the migration may have added code that notifies
		}) {
			pending++
		}
	}
	for late := time.After(schemaWait); pending > 0; pending-- {
		select {
		case <-done:
		case <-late: // a loop does not run yet, or no longer
			return
		}
	}
}

func (m *Manager) applyFence(message ddl.FenceMessage) {
	if message.Defaults {
		m.Pools.OutdateDefaults()
		m.Replicas.RenewSessions()
		clear(m.outcomes)
	}
	m.Fences.Apply(message)
	for c := range m.clients {
		tx := c.tx
		runsNoMore := tx == nil || tx.ddl.HasSent(message) || c.task.Shielded()
		if runsNoMore || !tx.routed.Meet(message, tx.effects) {
			continue
		}
		for _, s := range tx.sessions() {
			if !s.CommitIsSent() { // see ddl.Change.SetFence
				s.Abort(ddl.FencedOn(s.Shard()))
			}
		}
	}
}

// passFences records a statement that is being routed, and returns a conflict if a fence stops it.
func (tx *Transaction) passFences(st *plan.Statement) error {
	if !tx.m.Fences.Route(&tx.routed, st) {
		return ddl.FencedOn(tx.m.topology().Home())
	}
	return nil
}

// awaitFences lets a statement whose batch cannot be repeated wait for the end of a fence. The migration has all its
// locks by then, so it does not wait for this transaction.
func (c *Client) awaitFences(st *plan.Statement) error {
	for began := c.m.now(); c.m.Fences.Stops(st) && !c.batch.Repeatable(); {
		if c.m.now().Sub(began) > c.m.cfg.QueryWait {
			return ddl.FencedOn(c.m.topology().Home())
		}
		if err := c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}
