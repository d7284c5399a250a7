package txn

import (
	"context"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/unique"
)

// uniqueNeed tells whether a statement can give a row a unique value that a row of another shard may have.
type uniqueNeed struct {
	// tx is the transaction of the statement.
	tx *Transaction
	// scope describes the shards, and the topology, across which unique constraints must hold.
	scope *unique.Scope
	// writes lists the unique indexes in which the statement's own text inserts or changes values.
	writes bind.UniqueWrites
	// triggers is true if the statement may fire one of the application's triggers.
	triggers bool
	// hidden is true if the statement may write unique values that its text does not show, as by a trigger, a function
	// or the action of a foreign key.
	hidden bool
	// catches is true if the statement's server-side code may handle a violation in an EXCEPTION block.
	catches bool
	// filled has the columns for which all inserted rows get generated values, from a sequence or at random.
	filled []generatedColumn
}

// generatedColumn describes a column for which all inserted rows get generated values, from a sequence or at random.
type generatedColumn struct {
	// column is the name of the column.
	column string
	// sequence is the OID of the sequence that gives the values, or 0 if they are random.
	sequence uint32
	// lowest is the lowest id that was allocated for the column. It is 0 for random values.
	lowest int64
}

// any reports whether the statement may write any unique value that must be checked on other shards. Like insertsAny,
// it may wait and record ids.
func (n *uniqueNeed) any() bool {
	return n.hidden || slices.ContainsFunc(n.writes.Changed, n.enforced) || n.insertsAny()
}

// insertsAny reports whether the statement inserts rows with a unique value that another shard may have too. Through
// fresh it may wait for the shards, and record allocated ids for the commit to confirm.
func (n *uniqueNeed) insertsAny() bool {
	mayConflict := func(index bind.UniqueIndex) bool { return n.enforced(index) && !n.fresh(index) }
	return slices.ContainsFunc(n.writes.Inserted, mayConflict)
}

// changes reports whether the statement assigns a column of the named index in existing rows. For a partition's own
// index any assignment counts, since it may move a row into that partition.
func (n *uniqueNeed) changes(index string) bool {
	return slices.ContainsFunc(n.writes.Changed, func(changed bind.UniqueIndex) bool { return changed.Root == index })
}

// mayBeCaught reports whether v is the violation of a row that server-side code has written, and that code may handle
// violations.
func (n *uniqueNeed) mayBeCaught(v *unique.Violation) bool {
	violated := func(index bind.UniqueIndex) bool { return index.Root == v.Index }
	return n.catches && !slices.ContainsFunc(n.writes.Inserted, violated) && !n.changes(v.Index)
}

// enforced reports whether ringside enforces the index across shards. It does unless an administrator has made an
// exception.
func (n *uniqueNeed) enforced(index bind.UniqueIndex) bool { return !n.scope.Excepts(index.Root) }

// fresh reports whether the inserted rows have values in the index that no other row can have, because they are random
// or newly allocated ids. It records such ids in the transaction, whose commit confirms that they were new.
func (n *uniqueNeed) fresh(index bind.UniqueIndex) bool {
	if slices.ContainsFunc(n.filled, func(f generatedColumn) bool {
		return f.sequence == 0 && slices.Contains(index.Distinguishes, f.column)
	}) {
		return true
	}
	drawn, ok := n.allocatedIDs(index)
	if ok = ok && drawn.Unused(); ok {
		n.tx.ids.note(drawn)
	}
	return ok
}

// allocatedIDs describes the allocated ids that tell the inserted rows apart in the index. ok is false if there are
// none, or if the transaction allocates ids in the client's own session. The ids must be in the index's first column,
// by which a shard finds its highest id. If the sidecar does not know that id for the present topology, the call waits
// for the shards to report it.
func (n *uniqueNeed) allocatedIDs(index bind.UniqueIndex) (d unique.Drawn, ok bool) {
	c := n.tx.c
	ids := &n.tx.m.uniques().IDs
	scope := n.scope
	i := slices.IndexFunc(n.filled, func(f generatedColumn) bool { return f.sequence != 0 && f.column == index.Leads })
	if i < 0 || !slices.Contains(index.Distinguishes, index.Leads) || c.tx.allocatesInSession() || n.tx.ids.inSession {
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

// onlyAllocatedIDs returns the unique columns in which the inserted rows have only ids that the sidecar has allocated,
// and none that the statement has given. It returns nil if the statement may write values that its text does not show.
func (n *uniqueNeed) onlyAllocatedIDs() (all []unique.Drawn) {
	for _, index := range n.writes.Inserted {
		if n.hidden || !n.enforced(index) || n.changes(index.Root) {
			continue
		}
		if drawn, ok := n.allocatedIDs(index); ok {
			all = append(all, drawn)
		}
	}
	return all
}

// argument returns the encoded argument of origin.WatchUniqueSQL, which has a shard record the rows to which the
// statement gives new unique values. It names the indexes that the statement writes, and those in which its new rows
// cannot conflict.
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

// The remaining methods implement exec.Uniques.

// Filled records that all new rows of the running statement get the column's values from the sequence with the given
// OID, or at random if sequence is 0. values are ids that were allocated for the column, of which it keeps the lowest.
// A unique index on such a column may need no search for duplicates on other shards.
func (e executor) Filled(column string, sequence uint32, values []int64) {
	w := e.tx.c.batch.watch
	if w == nil {
		return
	}
	f := generatedColumn{column: column, sequence: sequence}
	if len(values) > 0 {
		f.lowest = slices.Min(values)
	}
	if i := slices.IndexFunc(w.filled, func(f generatedColumn) bool { return f.column == column }); i >= 0 {
		w.filled[i].lowest = min(w.filled[i].lowest, f.lowest)
	} else {
		w.filled = append(w.filled, f)
	}
}

// Locates reports whether the running statement's unique values are checked across shards, so that Locate can find the
// shards of the rows that an upsert will conflict with.
func (e executor) Locates() bool { return e.tx.c.batch.watch != nil }

// Inserts reports whether a new row of the running statement can still conflict with a row of another shard. Call it
// only if Locates is true.
func (e executor) Inserts() bool { return e.tx.c.batch.watch.insertsAny() }

// Locate finds where the rows that an upsert proposes must go. For each row it returns the shard key of the existing
// or earlier proposed row that it will conflict with, or else the row's own key. Rows can change meanwhile, so the
// result is checked after the statement, for which Locate keeps p. Call it only if Locates is true.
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

// Take asks s for the rows with new unique values that the statement has written there. Call it after the statement's
// last message to s, so that the check needs no round trip to begin. It does not wait, and does nothing if the
// statement's rows in s need no check.
func (e executor) Take(s exec.Session) { e.tx.c.batch.watch.sendTake(s.(*Session)) }
