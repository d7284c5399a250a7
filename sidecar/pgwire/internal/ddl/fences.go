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
	// fenceLife is how long a fence lasts unless it is lifted. It ends the fence of a sidecar that has died during its
	// commit.
	fenceLife = 30 * time.Second
	// watchLife is how long the words of FenceMessage.Watched last unless they are lifted. It has to outlast the build
	// of an index.
	watchLife = time.Hour
	// MaxRouted is how many different statements a transaction remembers. Once it has that many, every fence concerns
	// it.
	MaxRouted = 64
)

// FenceMessage sets or lifts a fence on all sidecars, between which it travels as JSON. A message without words follows
// every migration: the receiver reads the system catalogs again, and then lifts the fence, if there is one.
type FenceMessage struct {
	// ID identifies the fence. It is random, and the same in all messages on one transaction's fence. It is empty if
	// there is no fence.
	ID string `json:"id"`
	// Words sets the fence: it stops the statements that contain one of these words (see bind.Schema.Rerouted).
	Words []string `json:"words"`
	// Writers is true if the fence stops only statements that write, as a new unique index requires.
	Writers bool `json:"writers,omitempty"`
	// Watched is sent before the DDL of a new unique index. Writes that contain one of these words then have their rows
	// checked whatever the schema says, so that the fence need not stop those that queue behind the DDL.
	Watched []string `json:"watched,omitempty"`
	// Defaults is true after DDL that may have changed the default settings of a role or the database. A session gets
	// those only at its start, so the receiver replaces its sessions.
	Defaults bool `json:"defaults,omitempty"`
	// Outdated lists the names that deferred DDL has outdated, and spares the receiver reading the system catalogs. It
	// is nil in other messages. A release that does not know the field ignores it, and reads the catalogs.
	Outdated *bind.Outdated `json:"outdated,omitempty"`
}

// Lifts reports whether the message has no words to fence or to watch, and so ends the fence with its ID after a
// migration.
func (m FenceMessage) Lifts() bool { return len(m.Words)+len(m.Watched) == 0 }

// Fences holds the fences that are in force on one event loop.
type Fences struct {
	// runner runs the timers that end the fences which are never lifted.
	runner *task.Runner
	// expireSchema makes the sidecar discard its schema. It is called when a fence expires, since the migration may
	// have committed unannounced.
	expireSchema func()
	// words maps the ID of each fence that stops both reads and writes to its words.
	words map[string][]string
	// writers maps the ID of each fence that stops only writes (FenceMessage.Writers) to its words.
	writers map[string][]string
	// watched maps a fence's ID to the words whose writes must have their rows checked for a new unique index
	// (FenceMessage.Watched).
	watched map[string][]string
}

// NewFences returns a Fences with no fence in force. expireSchema is called when a fence ends without having been
// lifted.
func NewFences(runner *task.Runner, expireSchema func()) *Fences {
	return &Fences{
		runner: runner, expireSchema: expireSchema,
		words: map[string][]string{}, writers: map[string][]string{}, watched: map[string][]string{},
	}
}

// Routed records the statements that a transaction has routed, so that a new fence can tell whether it concerns the
// transaction.
type Routed struct {
	// statements lists the transaction's different statements other than DDL, up to MaxRouted.
	statements []*plan.Statement
	// unwatched lists the statements that write and contained no word of FenceMessage.Watched when they were routed, up
	// to MaxRouted. A fence for writers concerns only these.
	unwatched []*plan.Statement
	// watched is true if the last routed statement writes, and contains a word of FenceMessage.Watched.
	watched bool
	// outdated is true if a fence that concerns the transaction has been set since its last statement was routed.
	outdated bool
}

// Statements returns the transaction's different statements other than DDL. The list may be incomplete if Overflowed is
// true.
func (r *Routed) Statements() []*plan.Statement { return r.statements }

// Overflowed reports whether the transaction has reached MaxRouted statements, so that Statements may lack some.
func (r *Routed) Overflowed() bool { return len(r.statements) == MaxRouted }

// Watched reports whether the last routed statement writes, and contains a word of FenceMessage.Watched. Its rows must
// then be checked for a unique index that the schema may lack.
func (r *Routed) Watched() bool { return r.watched }

// Outdated reports whether a fence that concerns the transaction has been set since its last statement was routed.
func (r *Routed) Outdated() bool { return r.outdated }

// Recycled returns an empty Routed for the next transaction, which reuses the memory of r.
func (r *Routed) Recycled() Routed {
	clear(r.statements)
	clear(r.unwatched)
	return Routed{statements: r.statements[:0], unwatched: r.unwatched[:0]}
}

// FencedOn returns the conflict error for a statement on the named shard that a fence has stopped.
func FencedOn(shard string) error {
	return sqlerr.Conflict(shard, "a migration is changing what the statement names")
}

// SetFence sets a fence on all sidecars. It returns when none runs a statement that contains one of the words, and that
// was routed by the current schema. If writers is true, the fence stops only writes. AfterEnd lifts the fence.
//
// A sidecar does not abort a statement that was sent together with its COMMIT, since the shard would commit it
// nonetheless. So SetFence waits, while the transaction keeps its locks, until the shard is sure to stop such a
// statement for its age.
func (c *Change) SetFence(env Env, words []string, writers bool) {
	c.fence = cmp.Or(c.fence, rand.Text())
	env.broadcast(FenceMessage{ID: c.fence, Words: words, Writers: writers})
	env.Task.Offload(func(ctx context.Context) {
		_ = wait.Sleep(ctx, env.MaxCommitAge+env.MaxCommitAge/4) // Sleep fails only when the sidecar stops.
	})
}

// WatchWriters makes all sidecars check the rows of the writes that contain one of the words, until the fence is
// lifted. Call it before the DDL of a new unique index (see FenceMessage.Watched).
func (c *Change) WatchWriters(env Env, words []string) {
	c.fence = cmp.Or(c.fence, rand.Text())
	env.broadcast(FenceMessage{ID: c.fence, Watched: words})
}

// LiftFence makes all sidecars read the system catalogs again and lift the transaction's fence, if there is one. It
// waits for them.
func (c *Change) LiftFence(env Env) { env.broadcast(FenceMessage{ID: c.fence}) }

// HasSent reports whether m is about this transaction's own fence.
func (c *Change) HasSent(m FenceMessage) bool { return c.fence == m.ID }

// broadcast sends m to all sidecars, this one included, and returns when all that answer have received it.
func (env Env) broadcast(m FenceMessage) {
	encoded, _ := json.Marshal(m) // Encoding strings cannot fail.
	env.Task.Offload(func(ctx context.Context) { env.Broadcast(ctx, encoded) })
}

// Apply sets or lifts the fence that m describes on this event loop. The caller must then call Routed.MeetFence for its
// other transactions.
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
	inForce := f.words
	if m.Writers {
		inForce = f.writers
	}
	inForce[m.ID] = m.Words
	f.runner.AfterFunc(fenceLife, func() {
		if inForce[m.ID] != nil {
			f.expireSchema()
			delete(inForce, m.ID)
		}
	})
}

// MeetFence reports whether the new fence m concerns a statement that the transaction has routed, so that the caller
// must abort the transaction. If so, it marks r as outdated. effects are those of the transaction.
func (r *Routed) MeetFence(m FenceMessage, effects bind.Effects) bool {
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

// Route records st in r as being routed, and reports whether the fences let it pass. DDL always passes, and is not
// recorded.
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

// Stops reports whether a fence that is in force forbids running st.
func (f *Fences) Stops(st *plan.Statement) bool {
	unchecked := st.Effects.Has(bind.Writes) && namesAny(st, f.writers) && !namesAny(st, f.watched)
	return st.Kind != plan.DDL && (unchecked || namesAny(st, f.words))
}

// namesAny reports whether st contains any of the words in byID, which holds them by the ID of their fence.
func namesAny(st *plan.Statement, byID map[string][]string) bool {
	for _, words := range byID {
		if st.NamesAny(words) {
			return true
		}
	}
	return false
}

// withStatement returns list with st appended, unless list already has st or has reached MaxRouted.
func withStatement(list []*plan.Statement, st *plan.Statement) []*plan.Statement {
	if len(list) == MaxRouted || slices.Contains(list, st) {
		return list
	}
	return append(list, st)
}
