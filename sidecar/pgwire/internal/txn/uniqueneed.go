package txn

import (
	"context"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/unique"
)

// uniqueNeed tells whether a statement can give a row a value that a row of another shard may have.
type uniqueNeed struct {
	tx       *Transaction
	scope    *unique.Scope
	writes   bind.UniqueWrites
	triggers bool // it may fire the application's
	hidden   bool // server code may, or the action of a foreign key
	catches  bool // such code may handle a violation
	filled   []filling
}

// filling is a column that all inserted rows get from its sequence, or without one at random.
type filling struct {
	column   string
	sequence uint32
	lowest   int64
}

func (n *uniqueNeed) any() bool {
	return n.hidden || slices.ContainsFunc(n.writes.Changed, n.enforced) || n.insertsAny()
}

func (n *uniqueNeed) insertsAny() bool {
	return slices.ContainsFunc(n.writes.Inserted, func(index bind.UniqueIndex) bool { return n.enforced(index) && !n.fresh(index) })
}

// changes reports whether the statement assigns a column of an index.
func (n *uniqueNeed) changes(index string) bool {
	return slices.ContainsFunc(n.writes.Changed, func(changed bind.UniqueIndex) bool { return changed.Root == index })
}

// mayBeCaught reports whether a violation is of a row that server code has written, and that code may handle it.
func (n *uniqueNeed) mayBeCaught(v *unique.Violation) bool {
	violated := func(index bind.UniqueIndex) bool { return index.Root == v.Index }
	return n.catches && !slices.ContainsFunc(n.writes.Inserted, violated) && !n.changes(v.Index)
}

func (n *uniqueNeed) enforced(index bind.UniqueIndex) bool { return !n.scope.Excepts(index.Root) }

// fresh reports whether the inserted rows have values in an index that no other row has. If these are drawn ids, the
// commit confirms that.
func (n *uniqueNeed) fresh(index bind.UniqueIndex) bool {
	if slices.ContainsFunc(n.filled, func(f filling) bool {
		return f.sequence == 0 && slices.Contains(index.Distinguishes, f.column)
	}) {
		return true
	}
	drawn, ok := n.drawn(index)
	if ok = ok && drawn.Unused(); ok {
		n.tx.ids.note(drawn)
	}
	return ok
}

// drawn returns the ids that tell the inserted rows apart in an index. They must be in its first column, by which a
// shard finds its highest id.
func (n *uniqueNeed) drawn(index bind.UniqueIndex) (d unique.Drawn, ok bool) {
	c := n.tx.c
	ids := &n.tx.m.uniques().IDs
	scope := n.scope
	i := slices.IndexFunc(n.filled, func(f filling) bool { return f.sequence != 0 && f.column == index.Leads })
	if i < 0 || !slices.Contains(index.Distinguishes, index.Leads) || c.tx.drawsInSession() || n.tx.ids.inSession {
		return d, false
	}
	f := n.filled[i]
	column := unique.Column{Table: index.Table, Name: index.Leads}
	bound, known, due := ids.Bound(scope, column, f.sequence)
	switch {
	case !known:
		c.task.Offload(func(ctx context.Context) { ids.Learn(ctx, scope, column) })
		bound, _, _ = ids.Bound(scope, column, f.sequence)
	case due:
		c.m.deps.Runner.Go(func(ctx context.Context) { ids.Learn(ctx, scope, column) })
	}
	return unique.Drawn{Column: column, Lowest: f.lowest, Bound: bound}, true
}

// onlyDrawn returns the columns in which the statement cannot have given an id.
func (n *uniqueNeed) onlyDrawn() (all []unique.Drawn) {
	for _, index := range n.writes.Inserted {
		if n.hidden || !n.enforced(index) || n.changes(index.Root) {
			continue
		}
		if drawn, ok := n.drawn(index); ok {
			all = append(all, drawn)
		}
	}
	return all
}

// argument returns that of origin.WatchUniqueSQL.
func (n *uniqueNeed) argument() []byte {
	var written, fresh []string
	for _, index := range slices.Concat(n.writes.Inserted, n.writes.Changed) {
		if n.enforced(index) {
			written = append(written, index.Quoted)
		}
	}
	for _, index := range n.writes.Random {
		fresh = append(fresh, index.Root)
	}
	for _, index := range n.writes.Inserted {
		if n.fresh(index) {
			fresh = append(fresh, index.Root)
		}
	}
	return n.scope.Watch(written, fresh)
}

// The following implement exec.Uniques.

func (e executor) Filled(column string, sequence uint32, values []int64) {
	w := e.tx.c.batch.watch
	if w == nil {
		return
	}
	f := filling{column: column, sequence: sequence}
	if len(values) > 0 {
		f.lowest = slices.Min(values)
	}
	if i := slices.IndexFunc(w.filled, func(f filling) bool { return f.column == column }); i >= 0 {
		w.filled[i].lowest = min(w.filled[i].lowest, f.lowest)
	} else {
		w.filled = append(w.filled, f)
	}
}

func (e executor) Locates() bool { return e.tx.c.batch.watch != nil }

func (e executor) Inserts() bool { return e.tx.c.batch.watch.insertsAny() }

func (e executor) Locate(p *unique.Proposed) ([][]byte, error) {
	w := e.tx.c.batch.watch
	owner := func(key []byte) string { return exec.OwnerOf(w.scope.Topology, bind.KeyOf(key)) }
	keys, err := w.scope.Locate(&w.caller, p, owner)
	for i, key := range keys {
		w.check.NoStrays = w.check.NoStrays || owner(key) != owner(p.Keys[i])
	}
	w.proposed = p
	return keys, err
}

func (e executor) Take(s exec.Session) { e.tx.c.batch.watch.sendTake(s.(*Session)) }
