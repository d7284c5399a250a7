package ddl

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
	"ringside/sidecar/pgwire/internal/task"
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
	// watchLife does the same for FenceMessage.Watched, which has to outlast the build of an index.
	watchLife = time.Hour
	// MaxRouted is how many different statements a transaction remembers. With more, every fence concerns it.
	MaxRouted = 64
)

// FenceMessage travels between sidecars as JSON. One without words follows every migration: the receiver reads the
// catalogs again, and then lifts the fence, if there is one.
type FenceMessage struct {
	ID    string   `json:"id"`
	Words []string `json:"words"` // see bind.Schema.Rerouted
	// Writers says that it stops only statements that write, for a new unique index.
	Writers bool `json:"writers,omitempty"`
	// Watched precedes the DDL of such an index. Writes that name one of these words then have their rows checked
	// whatever the schema says, so that the fence need not stop those that queue behind the DDL.
	Watched []string `json:"watched,omitempty"`
	// Defaults follows DDL that may have changed the default settings of a role or the database. A session gets those
	// only at its start, so the receiver replaces its sessions.
	Defaults bool `json:"defaults,omitempty"`
	// Outdated follows deferred DDL, and spares the receiver the reading. A released build ignores it, and reads.
	Outdated *bind.Outdated `json:"outdated,omitempty"`
}

// Lifts reports whether the message follows a migration.
func (m FenceMessage) Lifts() bool { return len(m.Words)+len(m.Watched) == 0 }

// Fences has the fences that stand on one event loop.
type Fences struct {
	runner       *task.Runner
	expireSchema func()
	words        map[string][]string // by ID
	writers      map[string][]string // likewise, of those with FenceMessage.Writers
	watched      map[string][]string // likewise, of FenceMessage.Watched
}

// NewFences returns Fences of which none stands. expireSchema is called when one ends without having been lifted.
func NewFences(runner *task.Runner, expireSchema func()) *Fences {
	return &Fences{
		runner: runner, expireSchema: expireSchema,
		words: map[string][]string{}, writers: map[string][]string{}, watched: map[string][]string{},
	}
}

// Routed is what a fence has to know of a transaction.
type Routed struct {
	statements []*plan.Statement
	unwatched  []*plan.Statement // those of them that write, and were routed without watched
	watched    bool              // the last one names a word of FenceMessage.Watched
	outdated   bool              // a fence has been set since the last one was routed
}

// Statements returns the transaction's different statements, unless it has Overflowed.
func (r *Routed) Statements() []*plan.Statement { return r.statements }

// Overflowed reports whether Statements may lack some.
func (r *Routed) Overflowed() bool { return len(r.statements) == MaxRouted }

// Watched reports whether the last statement writes, and names a word of FenceMessage.Watched.
func (r *Routed) Watched() bool { return r.watched }

// Outdated reports whether the transaction has met a fence since its last statement was routed.
func (r *Routed) Outdated() bool { return r.outdated }

// Recycled returns an empty Routed that has the memory of r.
func (r *Routed) Recycled() Routed {
	clear(r.statements)
	clear(r.unwatched)
	return Routed{statements: r.statements[:0], unwatched: r.unwatched[:0]}
}

// FencedOn returns the conflict of a statement that a fence has stopped.
func FencedOn(shard string) error {
	return sqlerr.Conflict(shard, "a migration is changing what the statement names")
}

// SetFence returns when no sidecar runs a statement that names one of the words, and that is routed by the present
// schema. writers is as in FenceMessage. AfterEnd lifts the fence.
//
// A statement that was sent with its COMMIT is not ended, since the shard would commit it nonetheless. So the
// transaction keeps its locks until the shard is sure to stop such a statement for its age.
func (c *Change) SetFence(env Env, words []string, writers bool) {
	c.fence = cmp.Or(c.fence, rand.Text())
	env.broadcast(FenceMessage{ID: c.fence, Words: words, Writers: writers})
	env.Task.Offload(func(ctx context.Context) {
		_ = wait.Sleep(ctx, env.MaxCommitAge+env.MaxCommitAge/4) // it fails only when the sidecar stops
	})
}

// WatchWriters sends FenceMessage.Watched.
func (c *Change) WatchWriters(env Env, words []string) {
	c.fence = cmp.Or(c.fence, rand.Text())
	env.broadcast(FenceMessage{ID: c.fence, Watched: words})
}

// LiftFence returns when all sidecars have read the catalogs again, and have lifted the fence, if there is one.
func (c *Change) LiftFence(env Env) { env.broadcast(FenceMessage{ID: c.fence}) }

// HasSent reports whether a message is about the transaction's own fence.
func (c *Change) HasSent(m FenceMessage) bool { return c.fence == m.ID }

// broadcast returns when all sidecars that answer have received m.
func (env Env) broadcast(m FenceMessage) {
	encoded, _ := json.Marshal(m) // strings always encode
	env.Task.Offload(func(ctx context.Context) { env.Broadcast(ctx, encoded) })
}

// Apply sets or lifts a fence. The caller then has its other transactions Meet it.
func (f *Fences) Apply(m FenceMessage) {
	if len(m.Watched) > 0 {
		f.watched[m.ID] = append(f.watched[m.ID], m.Watched...)
		f.runner.AfterFunc(watchLife, func() { delete(f.watched, m.ID) })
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
		standing = f.writers
	}
	standing[m.ID] = m.Words
	f.runner.AfterFunc(fenceLife, func() {
		if standing[m.ID] != nil {
			f.expireSchema()
			delete(standing, m.ID)
		}
	})
}

// Meet reports whether a new fence concerns a statement that the transaction has run, so that the caller must abort it.
// effects are those of the transaction.
func (r *Routed) Meet(m FenceMessage, effects bind.Effects) bool {
	if len(m.Words) == 0 || (m.Writers && !effects.Has(bind.Writes)) {
		return false
	}
	all := r.statements
	if m.Writers {
		all = r.unwatched
	}
	fenced := func(st *plan.Statement) bool { return st.NamesAny(m.Words) }
	if len(all) < MaxRouted && !slices.ContainsFunc(all, fenced) {
		return false
	}
	r.outdated = true
	return true
}

// Route records a statement that is being routed, and reports whether the fences let it pass.
func (f *Fences) Route(r *Routed, st *plan.Statement) bool {
	r.outdated = false
	if st.Kind == plan.DDL {
		return true
	}
	r.statements = withStatement(r.statements, st)
	writes := st.Effects.Has(bind.Writes)
	r.watched = writes && namesAny(st, f.watched)
	if writes && !r.watched {
		r.unwatched = withStatement(r.unwatched, st)
	}
	return !f.Stops(st)
}

// Stops reports whether a fence stands before a statement.
func (f *Fences) Stops(st *plan.Statement) bool {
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
	if len(list) == MaxRouted || slices.Contains(list, st) {
		return list
	}
	return append(list, st)
}
