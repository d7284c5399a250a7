package pgwire

import (
	"bytes"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// maxPrelude bounds the memory of a transaction's prelude, in bytes.
const maxPrelude = 1 << 20

// transaction is what a client does between two idle states: a transaction block, or one batch.
//
// It chooses its first session late. Until it is pinned, it has done nothing that its prelude would not repeat, so it
// can be rolled back and begun again on another shard. After that it takes a further session for each further shard.
type transaction struct {
	explicit   bool  // the client has sent BEGIN
	wrapped    bool  // the engine has, so that it decides when to commit
	failed     bool  // explicit, and aborted by an error
	committing bool  // an error ends it
	abandoned  error // why the engine has rolled it back; the client is told at its next statement

	backend *backend   // the session of the last statement; it has run all of the prelude
	others  []*backend // the other shards' sessions, which owe no answer between statements
	pinned  bool

	confirmed *topology.Topology // under which its changed rows were last known to be on their shards
	schema    *bind.Schema       // by which its first statement was routed

	prelude     []step
	preludeSize int
	overflowed  bool     // the prelude lacks steps
	override    override // by a comment on BEGIN

	effects        bind.Effects      // of all statements so far
	settings       []string          // names that they may have set for the session
	unrecorded     bool              // they may have changed settings in a way that the prelude lacks
	carried        []string          // custom settings that such statements have named
	carriedValues  map[string]string // the settings as the prelude has them since
	ownLockTimeout bool              // they have set lock_timeout
	settingsRead   bool              // from its session, after its end
	pathChanged    bool              // they may have changed the search path
	pathStale      bool              // since the engine last read it
	alteredSharded bool              // DDL has named a sharded table, so names that the schema lacks may lead to it
	changedSchema  bool
	setsSequence   bool

	migration migration // nil unless DDL is about to commit, or has
	ddl       schemaChange
	routed    routed

	portals portals
	began   time.Time
}

// step is a statement that shapes a transaction and reads or writes no table: BEGIN, SET, a savepoint, set_config.
type step struct {
	statement *statement
	arguments []byte
	plan      *plan.Statement // nil: it is the engine's own
}

var noArguments = appendArguments(nil)

// transaction returns the client's transaction, which begins with the first call.
func (w *worker) transaction() *transaction {
	c := w.c
	if c.tx == nil {
		if c.tx = w.e.transactions.take(); c.tx == nil {
			c.tx = &transaction{}
		}
		c.tx.began = w.e.loop.Now()
	}
	return c.tx
}

// status is what ReadyForQuery says. tx may be nil.
func (tx *transaction) status() byte {
	switch {
	case tx == nil || !tx.explicit:
		return statusIdle
	case tx.failed:
		return statusFailed
	}
	return statusOpen
}

// open reports whether the session has had a BEGIN, or will get one first.
func (tx *transaction) open() bool { return tx.explicit || tx.wrapped }

// usable returns the error that any statement gets unless it ends the transaction.
func (tx *transaction) usable() error {
	switch {
	case tx.failed:
		return errFailedTransaction
	case tx.abandoned != nil:
		return tx.abandoned
	}
	return nil
}

// record adds a step that the transaction's session, if it has one, is running.
func (tx *transaction) record(st *statement, arguments []byte) {
	if tx.preludeSize += sizeOfStep(st, arguments); tx.preludeSize > maxPrelude {
		tx.overflowed, tx.pinned = true, true
		return
	}
	copied := &statement{sql: bytes.Clone(st.sql), types: st.types}
	tx.prelude = append(tx.prelude, step{statement: copied, arguments: bytes.Clone(arguments), plan: st.plan})
	if tx.backend != nil {
		tx.backend.replayed = len(tx.prelude)
	}
}

func sizeOfStep(st *statement, arguments []byte) int { return 256 + len(st.sql) + len(arguments) }

// replay sends be the steps that it has not run.
func (tx *transaction) replay(be *backend) {
	if be.status == statusFailed { // a statement that has failed in this portal keeps it until ROLLBACK TO has run
		be.conn.SetOut(appendReference(be.conn.Out(32), msgClose, ofPortal, ownPortal))
		be.expect(reply{to: msgClose, use: discard})
	}
	for _, s := range tx.prelude[be.replayed:] {
		be.parseUnnamed(s.statement, discard)
		be.runAs("", s.arguments, discard)
	}
	be.replayed = len(tx.prelude)
}

// rewind takes a transaction that has no session back to a mark.
func (tx *transaction) rewind(m mark) {
	tx.explicit, tx.wrapped, tx.committing, tx.pinned = m.explicit, false, false, false
	tx.prelude, tx.portals = slices.Delete(tx.prelude, m.prelude, len(tx.prelude)), portals{}
}

// portals are the portals that the client has bound in a transaction.
type portals struct {
	unnamed portal
	named   map[string]portal
	used    bool // by any message
}

// portal has a nil statement if it does not exist.
type portal struct {
	statement *statement
	done      bool       // it is no query, and has run
	binding   *binding   // for EXPLAIN (ROUTE)
	shard     string     // of a query
	plain     bool       // its rows are known to contain no OIDs
	execution *execution // of a query that runs on several shards
}

func (p *portals) get(name []byte) portal {
	if p.used = true; len(name) == 0 {
		return p.unnamed
	}
	return p.named[string(name)]
}

func (p *portals) set(name []byte, to portal) {
	if old := p.get(name).execution; old != nil && old != to.execution {
		old.close()
	}
	switch {
	case len(name) == 0:
		p.unnamed = to
	case to.statement == nil:
		delete(p.named, string(name))
	case p.named == nil:
		p.named = map[string]portal{string(name): to}
	default:
		p.named[string(name)] = to
	}
}

func (p *portals) dropUnnamed() {
	if x := p.unnamed.execution; x != nil {
		x.close()
	}
	p.unnamed = portal{}
}
