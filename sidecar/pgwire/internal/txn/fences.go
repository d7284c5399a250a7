package txn

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/wait"
)

// A migration that changes how statements on a table or a function are routed fences these on all sidecars before it
// commits, and lifts the fence afterwards. Telling them after the commit would be too late:
//
//  1. The migration alters a policy, and holds the table's lock.
//  2. A sidecar routes a SELECT by the old policy. The statement waits for that lock.
//  3. The migration commits. The SELECT runs under the new policy, and shows a row that both policies hide.

const (
	// fenceLife ends the fence of a sidecar that has died during its commit.
	fenceLife = 30 * time.Second
	// maxRouted is how many different statements a transaction remembers. With more, every fence concerns it.
	maxRouted = 64
)

// fenceMessage travels between sidecars as JSON. One without words follows every migration: the receiver reads the
// catalogs again, and then lifts the fence, if there is one.
type fenceMessage struct {
	ID    string   `json:"id"`
	Words []string `json:"words"` // see bind.Schema.Rerouted
	// Writers says that it stops only statements that write, for a new unique index.
	Writers bool `json:"writers,omitempty"`
}

// Fences has the fences that stand on one event loop.
type Fences struct {
	m       *Manager
	words   map[string][]string // by ID
	writers map[string][]string // likewise, of those with fenceMessage.Writers; nil at first
}

// routed is what a fence has to know of a transaction.
type routed struct {
	statements []*plan.Statement
	outdated   bool // a fence has been set since the last one was routed
}

func errFenced(shard string) error {
	return sqlerr.Conflict(shard, "a migration is changing what the statement names")
}

// setFence returns when no sidecar runs a statement that names one of the words, and that is routed by the present
// schema. The end of the transaction lifts it.
//
// A statement that was sent with its COMMIT is not ended, since the shard would commit it nonetheless. So the
// transaction keeps its locks until the gate is sure to stop such a statement for its age.
func (tx *Transaction) setFence(words []string, writers bool) {
	tx.ddl.fence = cmp.Or(tx.ddl.fence, rand.Text())
	m := fenceMessage{ID: tx.ddl.fence, Words: words, Writers: writers}
	tx.c.task.Offload(func(ctx context.Context) {
		tx.m.Fences.broadcast(ctx, m)
		_ = wait.Sleep(ctx, gateAge+gateAge/4) // it fails only when the sidecar stops
	})
}

// broadcast returns when all sidecars that answer have received m. It runs on any goroutine but the loop's.
func (f *Fences) broadcast(ctx context.Context, m fenceMessage) {
	encoded, _ := json.Marshal(m) // strings always encode
	f.m.deps.Broadcast(ctx, encoded)
}

// Receive returns when the loops of a sidecar's managers have acted on a message. It runs on none of them.
func Receive(managers []*Manager, encoded []byte) {
	var m fenceMessage
	if json.Unmarshal(encoded, &m) != nil {
		return
	}
	if first := managers[0]; len(m.Words) == 0 {
		first.Schemas.Renew(first.deps.Runner.Context())
	}
	done, pending := make(chan struct{}, len(managers)), 0
	for _, manager := range managers {
		if manager.deps.Runner.Submit(func() {
			manager.Fences.apply(m)
			manager.relays.follow(func() { done <- struct{}{} }) // the migration may have added code that notifies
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

func (f *Fences) apply(m fenceMessage) {
	if len(m.Words) == 0 {
		delete(f.words, m.ID)
		delete(f.writers, m.ID)
		return
	}
	standing := f.words
	if m.Writers {
		if f.writers == nil {
			f.writers = map[string][]string{}
		}
		standing = f.writers
	}
	standing[m.ID] = m.Words
	f.m.deps.Runner.AfterFunc(fenceLife, func() {
		if standing[m.ID] != nil {
			f.m.Schemas.Expire()
			delete(standing, m.ID)
		}
	})
	fenced := func(st *plan.Statement) bool {
		return (!m.Writers || st.Effects.Has(bind.Writes)) && st.NamesAny(m.Words)
	}
	for c := range f.m.clients {
		tx := c.tx
		if tx == nil || tx.ddl.fence == m.ID || c.task.Shielded() {
			continue // it runs no more statements
		}
		if m.Writers && !tx.effects.Has(bind.Writes) {
			continue
		}
		if all := tx.routed.statements; len(all) == maxRouted || slices.ContainsFunc(all, fenced) {
			tx.routed.outdated = true
			for _, s := range tx.sessions() {
				if !s.gate.open { // see setFence
					s.Abort(errFenced(s.Shard()))
				}
			}
		}
	}
}

// route records a statement that is being routed, and reports whether the fences let it pass.
func (f *Fences) route(r *routed, st *plan.Statement) bool {
	if r.outdated = false; st.Kind == plan.DDL {
		return true
	}
	if len(r.statements) < maxRouted && !slices.Contains(r.statements, st) {
		r.statements = append(r.statements, st)
	}
	for _, words := range f.words {
		if st.NamesAny(words) {
			return false
		}
	}
	for _, words := range f.writers {
		if st.Effects.Has(bind.Writes) && st.NamesAny(words) {
			return false
		}
	}
	return true
}
