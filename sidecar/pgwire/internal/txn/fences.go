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
	// watchLife does the same for fenceMessage.Watched, which has to outlast the build of an index.
	watchLife = time.Hour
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
	// Watched precedes the DDL of such an index. Writes that name one of these words then have their rows checked
	// whatever the schema says, so that the fence need not stop those that queue behind the DDL.
	Watched []string `json:"watched,omitempty"`
}

// Fences has the fences that stand on one event loop.
type Fences struct {
	m       *Manager
	words   map[string][]string // by ID
	writers map[string][]string // likewise, of those with fenceMessage.Writers; nil at first
	watched map[string][]string // likewise, of fenceMessage.Watched
}

// routed is what a fence has to know of a transaction.
type routed struct {
	statements []*plan.Statement
	unwatched  []*plan.Statement // those of them that write, and were routed without watched
	watched    bool              // the last one names a word of fenceMessage.Watched
	outdated   bool              // a fence has been set since the last one was routed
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
	if first := managers[0]; len(m.Words)+len(m.Watched) == 0 {
		first.Schemas.Renew(first.deps.Runner.Context())
	}
	done, pending := make(chan struct{}, len(managers)), 0
	for _, manager := range managers {
		if manager.deps.Runner.Submit(func() {
			manager.Fences.apply(m)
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

func (f *Fences) apply(m fenceMessage) {
	if len(m.Watched) > 0 {
		f.watched[m.ID] = append(f.watched[m.ID], m.Watched...)
		f.m.deps.Runner.AfterFunc(watchLife, func() { delete(f.watched, m.ID) })
		return
	}
	if len(m.Words) == 0 {
		delete(f.words, m.ID)
		delete(f.writers, m.ID)
		delete(f.watched, m.ID)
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
	fenced := func(st *plan.Statement) bool { return st.NamesAny(m.Words) }
	for c := range f.m.clients {
		tx := c.tx
		if tx == nil || tx.ddl.fence == m.ID || c.task.Shielded() {
			continue // it runs no more statements
		}
		if m.Writers && !tx.effects.Has(bind.Writes) {
			continue
		}
		all := tx.routed.statements
		if m.Writers {
			all = tx.routed.unwatched
		}
		if len(all) == maxRouted || slices.ContainsFunc(all, fenced) {
			tx.routed.outdated = true
			for _, s := range tx.sessions() {
				if !s.InGate() { // see setFence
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
	r.statements = withStatement(r.statements, st)
	writes := st.Effects.Has(bind.Writes)
	r.watched = writes && namesAny(st, f.watched)
	if writes && !r.watched {
		r.unwatched = withStatement(r.unwatched, st)
	}
	return !f.stops(st)
}

// stops reports whether a fence stands before a statement.
func (f *Fences) stops(st *plan.Statement) bool {
	unchecked := st.Effects.Has(bind.Writes) && namesAny(st, f.writers) && !namesAny(st, f.watched)
	return st.Kind != plan.DDL && (unchecked || namesAny(st, f.words))
}

func namesAny(st *plan.Statement, byID map[string][]string) bool {
	for _, words := range byID {
		if st.NamesAny(words) {
			return true
		}
	}
	return false
}

func withStatement(list []*plan.Statement, st *plan.Statement) []*plan.Statement {
	if len(list) == maxRouted || slices.Contains(list, st) {
		return list
	}
	return append(list, st)
}

// awaitFences lets a statement whose batch cannot be repeated wait for the end of a fence. The migration has all its
// locks by then, so it does not wait for this transaction.
func (c *Client) awaitFences(st *plan.Statement) error {
	for began := c.m.now(); c.m.Fences.stops(st) && !c.batch.Repeatable(); {
		if c.m.now().Sub(began) > c.m.cfg.QueryWait {
			return errFenced(c.m.topology().Home())
		}
		if err := c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}
