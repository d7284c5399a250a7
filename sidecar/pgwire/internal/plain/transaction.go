package plain

import (
	"slices"
	"time"

	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// maxTables bounds the checks of one commit. More would cost as much as the long way.
const maxTables = 16

// Transaction is what the statements of one transaction amount to. The zero value is that of a new one.
type Transaction struct {
	tables []*table
	writes int
	other  bool // a statement is neither a plain write nor a read of tables

	reads, writesCached, firesGuard bool

	// checks is the position that follows the check of each table, as SendChecks has last sent them.
	checks []backend.Position
}

// NoteWrite takes a plain write.
func (t *Transaction) NoteWrite(w *Write) {
	for _, table := range w.tables {
		if !slices.Contains(t.tables, table) {
			t.tables = append(t.tables, table)
		}
	}
	t.writes++
	t.other = t.other || len(t.tables) > maxTables
	t.writesCached = t.writesCached || w.cached
}

// NoteGuarded takes a plain write that does not skip the guard.
func (t *Transaction) NoteGuarded(w *Write) { t.firesGuard = t.firesGuard || !w.tables[0].onHome }

// NoteRead takes a statement that only reads or locks tables.
func (t *Transaction) NoteRead() { t.reads = true }

// NoteOther takes any other statement.
func (t *Transaction) NoteOther() { t.other = true }

// Possible reports whether no statement so far keeps the transaction from being plain.
func (t *Transaction) Possible() bool { return !t.other }

// IsPlain reports whether the transaction has plain writes, and nothing else but reads.
func (t *Transaction) IsPlain() bool { return !t.other && len(t.tables) > 0 }

// HasOneWrite reports whether one plain write is all that the transaction has done.
func (t *Transaction) HasOneWrite() bool { return t.writes == 1 && !t.reads && !t.other }

// Reads reports whether the transaction has a statement of NoteRead.
func (t *Transaction) Reads() bool { return t.reads }

// WritesCached reports whether it writes a table whose rows or results are cached.
func (t *Transaction) WritesCached() bool { return t.writesCached }

// FiresGuard reports whether a write has left work to the deferred guard.
func (t *Transaction) FiresGuard() bool { return t.firesGuard }

// NeedsChecks reports whether SendChecks would send anything.
func (t *Transaction) NeedsChecks(b *Branch, onHome bool) bool {
	return slices.ContainsFunc(t.tables, func(table *table) bool { return needsCheck(table, b, onHome) })
}

func needsCheck(t *table, b *Branch, onHome bool) bool {
	mayBeUsed := onHome || !t.onHome
	return mayBeUsed && (t.endsTokens || !b.confirms(t))
}

// SendChecks has a session confirm that the tables which it may have used are plain. onHome says that it is on the home
// shard. A check that fails raises RS105.
func (t *Transaction) SendChecks(be *backend.Backend, b *Branch, onHome bool) {
	t.checks = t.checks[:0]
	for _, table := range t.tables {
		if needsCheck(table, b, onHome) {
			be.Post(table.check, wire.NoArguments)
		}
		t.checks = append(t.checks, be.Next())
	}
}

// Stopped learns from a failure at a position that lies in SendChecks or behind it.
func (t *Transaction) Stopped(at backend.Position, now time.Time) {
	if i := slices.IndexFunc(t.checks, func(end backend.Position) bool { return at < end }); i >= 0 {
		t.tables[i].refusedUntil = now.Add(refusedFor)
	}
	t.checks = t.checks[:0]
}

// Recycled returns an empty Transaction that has the memory of t.
func (t *Transaction) Recycled() Transaction {
	clear(t.tables)
	return Transaction{tables: t.tables[:0], checks: t.checks[:0]}
}
