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
	// ID identifies the fence, a migration's temporary block of certain statements on all sidecars. It is random, and
	// the same in all messages on one transaction's fence. It is empty if there is no fence.
	ID string `json:"id"`
	// Words lists words from the names of the tables and functions whose routing a migration is about to change. The
	// receiver aborts the open transactions that have routed a statement with one of them. New such statements, other
	// than DDL, wait or get a retryable conflict until a message with the same ID lifts the block, or for fenceLife.
	Words []string `json:"words"`
	// Writers is true if Words applies only to writes, as a new unique index requires. Writes whose rows are already
	// checked because of Watched are exempt.
	Writers bool `json:"writers,omitempty"`
	// Watched lists words from the names of tables that are about to get a unique index. It is sent before that DDL.
	// Writes that contain one of these words then have their rows checked for uniqueness whatever the schema says, so
	// that those which queue behind the DDL need not be stopped.
	Watched []string `json:"watched,omitempty"`
	// Defaults is true after DDL that may have changed the default settings of a role or the database. A session gets
	// those only at its start, so the receiver replaces its sessions.
	Defaults bool `json:"defaults,omitempty"`
	// Outdated lists the names about which simple DDL has made the sidecars' schemas wrong, and spares the receiver
	// reading the system catalogs. It is nil in other messages. A release that does not know the field ignores it, and
	// reads the catalogs.
	Outdated *bind.Outdated `json:"outdated,omitempty"`
}

// Lifts reports whether the message has neither Words nor Watched, so that any statements which were blocked under its
// ID may run again. That is also true of a message that has no ID, such as one with Defaults or Outdated.
func (m FenceMessage) Lifts() bool { return len(m.Words)+len(m.Watched) == 0 }

// Fences holds the fences that are in force on one event loop.
type Fences struct {
	// runner runs the timers that end a migration's block of statements if the migration never lifts it.
	runner *task.Runner
	// expireSchema makes the sidecar discard its schema. It is called when a fence, a migration's block of certain
	// statements, expires, since the migration may have committed unannounced.
	expireSchema func()
	// words maps the ID of each fence, a migration's block of certain statements, to words from the names of tables and
	// functions. Statements other than DDL that contain one of the words may not run.
	words map[string][]string
	// writers maps the ID of each fence that blocks only writes during a migration (FenceMessage.Writers) to words from
	// table names. Writes that contain one of the words may not run, unless they also contain a word in watched.
	writers map[string][]string
	// watched maps the ID of a migration's fence to words from table names. Writes that contain one of them must have
	// their rows checked for a new unique index (FenceMessage.Watched).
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
	// unwatched lists the transaction's writes, up to MaxRouted, whose rows get no extra check for a unique index that
	// is being built (FenceMessage.Watched). A migration that adds such an index aborts the transaction only if one of
	// these names the index's table, or if the list is full.
	unwatched []*plan.Statement
	// watched is true if the last routed statement writes, and names a table that may be getting a unique index
	// (FenceMessage.Watched).
	watched bool
	// outdated is true if, since the transaction's last statement was routed, a migration has announced that it may
	// change the routing of one of the transaction's statements.
	outdated bool
}

// Statements returns the transaction's different statements other than DDL. The list may be incomplete if Overflowed is
// true.
func (r *Routed) Statements() []*plan.Statement { return r.statements }

// Overflowed reports whether the transaction has reached MaxRouted statements, so that Statements may lack some.
func (r *Routed) Overflowed() bool { return len(r.statements) == MaxRouted }

// Watched reports whether the last routed statement writes, and names a table that may be getting a unique index
// (FenceMessage.Watched). Its rows must then be checked for a unique index that the schema may lack.
func (r *Routed) Watched() bool { return r.watched }

// Outdated reports whether, since the transaction's last statement was routed, a migration has announced that it may
// change the routing of one of the transaction's statements.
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

// SetFence makes all sidecars block the statements that contain one of the words, and abort the other open transactions
// that have routed one. The block lasts until AfterEnd or LiftFence, or for fenceLife. The words come from the names of
// the tables and functions whose routing the DDL changes. If writers is true, only writes are affected, except those
// that are checked because of WatchWriters. SetFence waits for the sidecars that answer.
//
// A sidecar does not abort a statement that was sent together with its COMMIT, since the shard would commit it
// nonetheless. So SetFence waits, while the migration keeps its locks, until any transaction that waits for them is
// older than MaxCommitAge. The shard then stops that COMMIT.
func (c *Change) SetFence(env Env, words []string, writers bool) {
	c.fence = cmp.Or(c.fence, rand.Text())
	env.broadcast(FenceMessage{ID: c.fence, Words: words, Writers: writers})
	env.Task.Offload(func(ctx context.Context) {
		_ = wait.Sleep(ctx, env.MaxCommitAge+env.MaxCommitAge/4) // Sleep fails only when the sidecar stops.
	})
}

// WatchWriters makes all sidecars check the uniqueness of the rows written by statements that contain one of the words,
// until AfterEnd or LiftFence, or for watchLife. Call it before the DDL of a new unique index (FenceMessage.Watched).
func (c *Change) WatchWriters(env Env, words []string) {
	c.fence = cmp.Or(c.fence, rand.Text())
	env.broadcast(FenceMessage{ID: c.fence, Watched: words})
}

// LiftFence makes all sidecars read the system catalogs again and lift the transaction's fence, if there is one, so
// that the statements which SetFence has blocked may run, and the checks of WatchWriters end. It waits for the sidecars
// that answer.
func (c *Change) LiftFence(env Env) { env.broadcast(FenceMessage{ID: c.fence}) }

// HasSent reports whether m has the ID of this transaction's own fence, its block of statements on all sidecars, and so
// does not come from another migration. It is also true if m has no ID and the transaction has no fence.
func (c *Change) HasSent(m FenceMessage) bool { return c.fence == m.ID }

// broadcast sends m to all sidecars, this one included, and returns when all that answer have received it.
func (env Env) broadcast(m FenceMessage) {
	encoded, _ := json.Marshal(m) // Encoding strings cannot fail.
	env.Task.Offload(func(ctx context.Context) { env.Broadcast(ctx, encoded) })
}

// Apply sets or lifts the fence that m describes on this event loop: a migration's block of the statements that contain
// certain words. A block that is not lifted ends after fenceLife, and the sidecar then discards its schema. The words
// of m.Watched last for watchLife. The caller must then call Routed.MeetFence for its other transactions.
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

// MeetFence reports whether m, a migration's new block of statements with certain words, concerns a statement that the
// transaction has routed, so that the caller must abort the transaction. That is assumed if r has reached MaxRouted
// statements. If it reports true, it marks r as outdated. effects are those of the transaction.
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

// Route records st in r as being routed, and reports whether it may run, which it may not while a migration blocks a
// name in it. DDL always passes, and is not recorded. Route also clears r.outdated and, except for DDL, sets r.watched.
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

// Stops reports whether st must not run because a fence is in force: a migration is changing a table or function that
// st may name. It is false for DDL. A fence on writers does not stop a write that is checked for the new unique index.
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
