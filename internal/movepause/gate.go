package movepause

import (
	"slices"
	"time"
)

// Short is the age up to which a cut-over waits for a transaction.
const Short = time.Second

// Rows stands for the sharded rows that a transaction has used. The zero value has none.
type Rows struct {
	// vnodes has less room than the keys that a session claims one by one, beyond which any move fails a transaction.
	vnodes [32]uint16
	count  int
	all    bool
}

// Add adds the rows of a vnode.
func (r *Rows) Add(vnode uint16) {
	switch {
	case r.all || slices.Contains(r.vnodes[:r.count], vnode):
	case r.count == len(r.vnodes):
		r.all = true
	default:
		r.vnodes[r.count] = vnode
		r.count++
	}
}

// AddAll is for a statement whose rows are not known.
func (r *Rows) AddAll() { r.all = true }

func (r *Rows) meet(v Vnodes) bool { return r.all || slices.ContainsFunc(r.vnodes[:r.count], v.has) }

// Transaction is what a Gate knows of a transaction. The zero value has run no statement.
type Transaction struct {
	rows    Rows
	since   time.Time // of its first statement, or of the end of its last wait
	waiting bool
}

// Rows returns the rows of the statements that a Gate has admitted.
func (tx *Transaction) Rows() Rows { return tx.rows }

// Report returns the transaction's part of the answer to an order.
func (tx *Transaction) Report(o *Order, hasSession bool, now time.Time) Report {
	return Report{Busy: now.Sub(tx.since) < Short && tx.rows.meet(o.Vnodes), Blocking: tx.waiting && hasSession}
}

// Gate has the pauses of one event loop. The zero value has none.
type Gate struct{ pauses []standing }

// standing is the last order of a pause. It outlasts the pause, so that an order which comes late is known as such.
type standing struct {
	*Order
	expires time.Time
}

// Apply puts an order in force, unless a later one has overtaken it. The caller must not change it afterwards.
func (g *Gate) Apply(o *Order, now time.Time) {
	if slices.ContainsFunc(g.pauses, func(p standing) bool { return p.ID == o.ID && p.Serial > o.Serial }) {
		return
	}
	g.pauses = slices.DeleteFunc(g.pauses, func(p standing) bool { return p.ID == o.ID || now.After(p.expires) })
	g.pauses = append(g.pauses, standing{o, now.Add(o.Lease)})
}

// Holds reports whether a statement must wait. rows are those of tx with the statement's, and epoch is that of the
// topology by which the statement is placed.
func (g *Gate) Holds(tx *Transaction, rows *Rows, epoch uint64, now time.Time) bool {
	for _, p := range g.pauses {
		hasNewMap := p.Epoch != 0 && epoch >= p.Epoch
		switch {
		case hasNewMap || now.After(p.expires):
		case p.HoldNew && tx.since.IsZero():
			return true
		case p.HoldRows && rows.meet(p.Vnodes) && !tx.rows.meet(p.Vnodes):
			return true
		}
	}
	return false
}

// Admit is the opposite of Holds, and records in tx that the statement runs, or waits.
func (g *Gate) Admit(tx *Transaction, rows *Rows, epoch uint64, now time.Time) bool {
	if g.Holds(tx, rows, epoch, now) {
		tx.waiting = true
		return false
	}
	if tx.waiting || tx.since.IsZero() {
		tx.since = now
	}
	tx.rows, tx.waiting = *rows, false
	return true
}
