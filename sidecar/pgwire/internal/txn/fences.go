package txn

import (
	"context"
	"encoding/json"
	"time"

	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/ddl"
)

// This file applies the fences of package ddl to transactions. A migration sets such a fence on all sidecars before it
// commits, to stop the statements that were routed by the schema that it is about to change.

// defaultsWait is how long Receive waits for the roles' new defaults. The sidecar of the migration waits longer.
const defaultsWait = 3 * time.Second

// Receive applies a migration's broadcast, a ddl.FenceMessage in JSON, to all managers of a sidecar. It returns when
// their event loops have acted on it, or after schemaWait. It must not be called on an event loop.
func Receive(managers []*Manager, encoded []byte) {
	var m ddl.FenceMessage
	if json.Unmarshal(encoded, &m) != nil {
		return
	}
	first := managers[0]
	if m.Defaults {
		ctx, cancel := context.WithTimeout(first.deps.Runner.Context(), defaultsWait)
		first.deps.Shards.RenewDefaults(ctx)
		cancel()
	}
	if m.Outdated != nil {
		first.Schemas.Defer(*m.Outdated)
	} else if m.Lifts() {
		first.Schemas.Renew(first.deps.Runner.Context())
	}
	done := make(chan struct{}, len(managers))
	pending := 0
	for _, manager := range managers {
		if manager.deps.Runner.Submit(func() {
			manager.applyFence(m)
			// The relays are updated, since the migration may have added code that notifies.
			manager.relays.Follow(func() { done <- struct{}{} })
		}) {
			pending++
		}
	}
	for late := time.After(schemaWait); pending > 0; pending-- {
		select {
		case <-done:
		case <-late:
			// A loop has not started yet, or has stopped.
			return
		}
	}
}

// applyFence sets or lifts, on this event loop, a migration's fence: its order to stop the statements that use what it
// changes. It aborts the open transactions that have routed such a statement, except the migration's own and those that
// are already committing or rolling back. If the roles' defaults have changed, it also outdates the sessions and the
// cached answers to SET and SHOW.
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
		if runsNoMore || !tx.routed.MeetFence(message, tx.effects) {
			continue
		}
		for _, s := range tx.sessions() {
			// ddl.Change.SetFence explains why a session that has been sent its COMMIT is spared.
			if !s.CommitIsSent() {
				s.Abort(ddl.FencedOn(s.Shard()))
			}
		}
	}
}

// passFences records st among the transaction's statements, so that a later migration can tell whether it must abort
// the transaction. It returns a retryable error if a migration that is committing changes what st uses. DDL always
// passes, and is not recorded.
func (tx *Transaction) passFences(st *plan.Statement) error {
	if !tx.m.Fences.Route(&tx.routed, st) {
		return ddl.FencedOn(tx.m.topology().Home())
	}
	return nil
}

// awaitFences waits until no migration that is committing blocks st, and returns a retryable error if that takes longer
// than query_wait. It does not wait if the batch can be retried, since the retry does the waiting. A committing
// migration has all its locks, so it does not in turn wait for this transaction.
func (c *Client) awaitFences(st *plan.Statement) error {
	for began := c.m.now(); c.m.Fences.Stops(st) && !c.batch.Retryable(); {
		if c.m.now().Sub(began) > c.m.cfg.QueryWait {
			return ddl.FencedOn(c.m.topology().Home())
		}
		if err := c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}
