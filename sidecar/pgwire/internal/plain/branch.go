package plain

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// Skip is what a plain write can do without.
type Skip struct {
	Guard    bool
	Reporter string // that of Write.Keys; empty: none
}

// Branch is the plain writes of one transaction in one session. The zero value has none.
type Branch struct {
	off     *table // the last one whose triggers were turned off; nil: all are on
	skip    Skip   // which of them
	due     bool   // they must be on before the next statement
	checked []checkedTable
	// unguarded are the tables without reporters whose guards may be off together.
	unguarded []*table

	// vouched is the table for which Vouch has sent the statements before this position; nil: none.
	vouched    *table
	vouchedEnd backend.Position
}

// checkedTable is a table that the session has locked and checked.
type checkedTable struct {
	table  *table
	answer *backend.Answer // its value is empty unless the table is plain
}

// Begin precedes a plain write, and turns off what it can do without.
func (b *Branch) Begin(be *backend.Backend, w *Write, skip Skip) {
	t := w.tables[0]
	if skip == (Skip{}) {
		b.due = b.off != nil
	}
	b.SendDue(be)
	if skip == (Skip{}) || b.isOff(t, skip) {
		return
	}
	st, values := b.turnOff(t, skip)
	if slices.ContainsFunc(b.checked, func(c checkedTable) bool { return c.table == t }) {
		be.Run(st, wire.BinaryArguments(values...), backend.Verify)
		return
	}
	be.Revalidate(t.lock)
	b.checked = append(b.checked, checkedTable{t, be.AskToVerify(st, values...)})
}

// isOff reports whether a write needs no statement before it. Other tables' triggers may be off only if the shard has
// said that this one is plain, since it then writes no other.
func (b *Branch) isOff(t *table, skip Skip) bool {
	isLast := b.off == t && b.skip == skip
	return isLast || slices.Contains(b.unguarded, t) && b.confirms(t)
}

// turnOff returns the statement that turns a table's triggers off, and its parameters.
func (b *Branch) turnOff(t *table, skip Skip) (*wire.Statement, [][]byte) {
	b.off, b.skip = t, skip
	switch {
	case t.hasReporters:
		b.unguarded = nil
		return t.off, [][]byte{[]byte(cmp.Or(skip.Reporter, reportsOn)), wire.Bool(skip.Guard)}
	case len(b.unguarded) == 0, slices.Contains(b.unguarded, t): // the latter keeps the list short in a pipeline
		b.unguarded = []*table{t}
		return t.off, nil
	}
	b.unguarded = append(b.unguarded, t)
	return t.alsoOff, nil
}

// Vouch is Begin for a write that skips the guard and is all of its transaction, in a batch that can be repeated. The
// shard raises a conflict unless the table is plain and reports nothing, so COMMIT can follow without a check. Vouch
// reports false, and sends nothing, if that is likely to fail.
func (b *Branch) Vouch(be *backend.Backend, w *Write, now time.Time) bool {
	t := w.tables[0]
	if w.cached || b.off != nil || now.Before(t.unvouchedUntil) {
		return false
	}
	be.Revalidate(t.lock)
	be.Run(t.vouch, wire.NoArguments, backend.Verify)
	b.off, b.skip = t, Skip{Guard: true}
	b.vouched, b.vouchedEnd = t, be.Next()
	return true
}

// Vouched reports whether Vouch has sent its statements.
func (b *Branch) Vouched() bool { return b.vouched != nil }

// NoteRefusal follows the error RS003 of the message at a position.
func (b *Branch) NoteRefusal(at backend.Position, now time.Time) {
	if b.vouched != nil && at < b.vouchedEnd {
		b.vouched.unvouchedUntil = now.Add(refusedFor)
	}
}

// confirms reports whether the shard has said that a table is plain, or would have failed the transaction otherwise.
func (b *Branch) confirms(t *table) bool {
	return t == b.vouched || slices.ContainsFunc(b.checked, func(c checkedTable) bool {
		return c.table == t && c.answer.Done && len(c.answer.Rows[0][0]) > 0
	})
}

// End precedes a statement that is neither a plain write nor a read of tables. That may release the locks of the
// checks, or change what a name means.
func (b *Branch) End() {
	b.due = b.off != nil
	b.checked = nil
}

// SendDue precedes whatever the session is sent for the client. It turns the triggers on, if that is due.
func (b *Branch) SendDue(be *backend.Backend) {
	if !b.due {
		return
	}
	// A failed transaction can only go back to a savepoint, at which they were on.
	if be.Status() != wire.StatusFailed {
		be.Post(onStatement, wire.NoArguments)
	}
	b.off, b.due, b.unguarded = nil, false, nil
}
