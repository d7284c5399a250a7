package txn

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/unique"
)

// This file follows DDL that makes a unique or exclusion index without the shard key. Each shard has compared its own
// rows; here they are compared with those of the others. No write may come between that and the first probe:
//
//   - The table's trigger is committed with the index, and stops any write of the Redis port.
//   - A fence (ddl/fences.go) stops the SQL statements that were routed by a schema without the index.

// newIndexes is the work on them after one statement, or before the commit.
type newIndexes struct {
	tx     *Transaction
	scope  *unique.Scope
	caller uniqueCaller
}

// newIndexes returns nil if no constraint can cross shards.
func (tx *Transaction) newIndexes() *newIndexes {
	scope := tx.m.uniques().Scope(tx.m.topology())
	if scope == nil || tx.current == nil || tx.schema == nil || !tx.schema.Sharded() {
		return nil
	}
	return &newIndexes{tx, scope, uniqueCaller{tx: tx, began: tx.m.now()}}
}

// expectIndexes precedes DDL on some tables. If it may make such an index, all sidecars watch their writers from now on.
func (tx *Transaction) expectIndexes(st *exec.Statement, tables []string) {
	n := tx.newIndexes()
	if n == nil || n.scope.Alone() || !hasWord(st, "unique", "primary", "exclude") {
		return
	}
	words := each.FlatMap(tables, tx.schema.WordsOfWriters)
	if len(words) > 0 {
		tx.ddl.WatchWriters(tx.ddlEnv(), words)
	}
}

func hasWord(st *exec.Statement, words ...string) bool {
	lexer := syntax.NewLexer(st.Scanned.Text, false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if slices.ContainsFunc(words, t.Is) {
			return true
		}
	}
	return false
}

// checkDefinedIndexes follows a statement of DDL, so that it gets the error of its own index.
func (tx *Transaction) checkDefinedIndexes(st *exec.Statement) error {
	n := tx.newIndexes()
	switch {
	case n == nil || !tx.ddl.NamedSharded() || !tx.ddl.Possible():
		return nil
	case tx.open():
		_, err := n.compareOwn()
		return err
	}
	lexer := syntax.NewLexer(st.Scanned.Text, false)
	if !lexer.Next().Is("create") || !lexer.Next().Is("unique") {
		return nil
	}
	return n.compareCommitted()
}

// announceIndexes precedes the commit of DDL. It also finds the indexes that server code has made.
func (tx *Transaction) announceIndexes() error {
	n := tx.newIndexes()
	if n == nil {
		return nil
	}
	indexes, err := n.compareOwn()
	if err == nil {
		n.fence(indexes)
	}
	return err
}

// compareOwn returns the indexes that the transaction has made. Its locks keep all writers out of their tables.
func (n *newIndexes) compareOwn() ([]unique.Index, error) {
	indexes, err := n.adopt(true)
	first := n.tx.sessions()[0]
	for _, index := range indexes {
		if err == nil && !slices.Contains(first.compared, index.OID) {
			if err = n.compare(index); err == nil {
				first.compared = append(first.compared, index.OID)
			}
		}
	}
	return indexes, err
}

// compareCommitted follows CREATE UNIQUE INDEX CONCURRENTLY. It has all writers checked first, and drops an index that
// it cannot vouch for.
func (n *newIndexes) compareCommitted() error {
	tx := n.tx
	indexes, err := n.adopt(false)
	if indexes = slices.DeleteFunc(indexes, n.known); len(indexes) > 0 {
		n.fence(indexes)
		tx.ddl.LiftFence(tx.ddlEnv())
	}
	for _, index := range indexes {
		if err = n.compare(index); err == nil {
			continue
		}
		defer tx.c.task.Restore(tx.c.task.Shield())
		for _, s := range tx.sessions() {
			if failed := s.Exec("drop index concurrently if exists " + index.Name); failed != nil {
				return sqlerr.Refuse(sqlerr.ForClient(err).Code, "Drop the index.",
					"%s; the index %s is left on shard %s: %v", sqlerr.ForClient(err).Message, index.Name, s.Shard(), failed)
			}
		}
		break
	}
	if err != nil {
		return err
	}
	return n.markCompared(indexes)
}

// markCompared lets lookups rely on indexes that were built concurrently.
func (n *newIndexes) markCompared(indexes []unique.Index) error {
	home := onShard(n.tx.sessions(), n.scope.Topology.Home())
	if home == nil || len(n.tx.sessions()) < len(n.scope.Shards) { // the client has named one shard
		return nil
	}
	for _, index := range indexes {
		if err := home.Exec(pgcatalog.MarkComparedSQL(index.Name)); err != nil {
			return err
		}
	}
	return nil
}

// adopt returns the enforced indexes, and gives their tables the trigger.
func (n *newIndexes) adopt(recent bool) ([]unique.Index, error) {
	var shards []string
	for _, s := range n.tx.sessions() {
		n.tx.prelude.replay(s)
		shards = append(shards, s.Shard())
	}
	indexes, err := n.scope.Adopt(&n.caller, shards, recent)
	return slices.DeleteFunc(indexes, func(index unique.Index) bool { return !index.Enforced }), err
}

// known reports whether the schema had the index before the transaction, or the one that it is a partition of.
func (n *newIndexes) known(index unique.Index) bool {
	schema, name, _ := strings.Cut(index.Index, ".")
	_, known := n.tx.schema.Lookup(nil, schema, name)
	return known
}

func (n *newIndexes) compare(index unique.Index) error {
	if index.Obstacle != "" && !n.known(index) && !n.scope.Alone() {
		accept := display.Command("table", "unique", index.Index, "--per-shard")
		return sqlerr.Refuse(sqlerr.NotSupported, "First "+index.Cure+", or run `"+accept+"`.",
			"%s could not be enforced across shards: %s", index.Index, index.Obstacle)
	}
	var moves sqlerr.Retry
	for {
		found, err := n.scope.FindDuplicate(&n.caller, index)
		if found != nil && n.tx.ddl.Catches() {
			return errUncaught(found.Violation)
		} else if found != nil {
			return buildError(found.Violation, n.tx.current.maySee(found.Violation))
		}
		moved, ok := errors.AsType[*unique.MovedError](err)
		if !ok {
			return err
		}
		conflict := sqlerr.Conflict(moved.Shard, "%s", moved.Reason)
		if err := (executor{n.tx}).Backoff(&moves, conflict, func() error { return nil }); err != nil {
			return err
		}
		n.scope = cmp.Or(n.tx.m.uniques().Scope(n.tx.m.topology()), n.scope)
	}
}

// fence returns when no sidecar runs a statement that would write the indexes' tables unchecked. The end of the
// transaction lifts it.
func (n *newIndexes) fence(indexes []unique.Index) {
	tx := n.tx
	var words []string
	for _, index := range indexes {
		if !index.Inherited || !n.known(index) { // the index of a new partition changes no statement
			words = append(words, tx.schema.WordsOfWriters(index.Root)...)
		}
	}
	if len(words) > 0 && !n.scope.Alone() {
		tx.ddl.SetFence(tx.ddlEnv(), words, true)
	}
}
