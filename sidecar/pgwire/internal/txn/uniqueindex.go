package txn

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/unique"
)

// This file handles DDL that makes a unique or exclusion index without the shard key. Each shard has compared its own
// rows, and the sidecar compares them with those of the other shards. No unchecked write may come between that
// comparison and the time from which all writers probe the other shards. Two things prevent it:
//
//   - The table's trigger is committed with the index, and stops any write of the Redis port.
//   - A fence (ddl/fences.go) stops the SQL statements that were routed by a schema without the index.

// newIndexes checks a transaction's new unique and exclusion indexes across shards. One is made after a statement of
// DDL, or before the commit.
type newIndexes struct {
	// tx is the transaction that has made the indexes.
	tx *Transaction
	// scope describes the shards, and the topology, across which the indexes must hold.
	scope *unique.Scope
	// caller sends the shards the queries that list the new indexes and search them for duplicates.
	caller uniqueCaller
}

// newIndexes returns a checker that searches the transaction's new unique and exclusion indexes for rows that conflict
// across shards. It returns nil if no constraint can cross shards, or if the transaction has no session or schema yet.
func (tx *Transaction) newIndexes() *newIndexes {
	scope := tx.m.uniques().Scope(tx.m.topology())
	if scope == nil || tx.current == nil || tx.schema == nil || !tx.schema.Sharded() {
		return nil
	}
	return &newIndexes{tx, scope, uniqueCaller{tx: tx, began: tx.m.now()}}
}

// expectIndexes has all sidecars check the unique values of every write to the tables, if the DDL st may give the
// tables a unique or exclusion index. That lasts until the transaction's fence is lifted. It does nothing while the
// home shard owns all rows. Call it before running st.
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

// hasWord reports whether the text of st has one of the keywords, outside of strings and comments.
func hasWord(st *exec.Statement, words ...string) bool {
	lexer := syntax.NewLexer(st.Scanned.Text, false)
	for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
		if slices.ContainsFunc(words, t.Is) {
			return true
		}
	}
	return false
}

// checkDefinedIndexes searches the unique and exclusion indexes that the DDL st has made for duplicates across shards.
// Call it right after st, so that st itself gets the error. Outside a transaction block it handles only CREATE UNIQUE
// INDEX, which is then committed already, and drops the index if the search fails.
func (tx *Transaction) checkDefinedIndexes(st *exec.Statement) error {
	n := tx.newIndexes()
	switch {
	case n == nil || !tx.ddl.NamedSharded() || !tx.ddl.MayReroute():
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

// announceIndexes searches the transaction's new unique and exclusion indexes, including those that server-side code
// has made, for duplicates across shards, and refuses DDL that leaves any index unable to be probed. It then has all
// sidecars block the writes of the new indexes' tables until the transaction ends (newIndexes.fence). Call it before
// the commit of DDL.
func (tx *Transaction) announceIndexes() error {
	n := tx.newIndexes()
	if n == nil {
		return nil
	}
	indexes, err := n.compareOwn()
	if err == nil {
		err = n.refuseUnprobed()
	}
	if err == nil {
		n.fence(indexes)
	}
	return err
}

// refuseUnprobed returns a refusal if the transaction's DDL keeps ringside's role from probing an index, as FORCE ROW
// LEVEL SECURITY does. DDL that is too simple to add code concerns no sharded table, and costs no query.
func (n *newIndexes) refuseUnprobed() error {
	if !n.scope.Spread() || !n.tx.ddl.MayAddCode() {
		return nil
	}
	index, err := n.scope.NewlyUnprobed(&n.caller, each.Map(n.tx.sessions(), (*Session).Shard))
	if index != nil {
		return errUnprobed(*index)
	}
	return err
}

// compareOwn searches the indexes that the open transaction has made for duplicates across shards, each only once. It
// returns all those indexes. The transaction's locks keep all writers out of their tables.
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

// compareCommitted searches the index that CREATE UNIQUE INDEX CONCURRENTLY has committed for duplicates across shards.
// It first makes all sidecars check their writes against the index. It drops the index after any error of the search,
// and otherwise records the success by markCompared.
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

// markCompared records on the home shard that concurrently built indexes have no duplicates across shards, so that
// lookups may rely on them. It does nothing if the DDL has not run on all shards, as when the client has named one.
func (n *newIndexes) markCompared(indexes []unique.Index) error {
	home := onShard(n.tx.sessions(), n.scope.Topology.Home())
	if home == nil || len(n.tx.sessions()) < len(n.scope.Shards) { // The client has named one shard.
		return nil
	}
	for _, index := range indexes {
		if err := home.Exec(pgcatalog.MarkComparedSQL(index.Name)); err != nil {
			return err
		}
	}
	return nil
}

// adopt returns the unique and exclusion indexes that ringside enforces across shards, and gives their tables the
// trigger that notes written rows for that check. If recent is true, it takes only the indexes that the transaction has
// made.
func (n *newIndexes) adopt(recent bool) ([]unique.Index, error) {
	var shards []string
	for _, s := range n.tx.sessions() {
		n.tx.replayed.replay(s)
		shards = append(shards, s.Shard())
	}
	indexes, err := n.scope.Adopt(&n.caller, shards, recent)
	return slices.DeleteFunc(indexes, func(index unique.Index) bool { return !index.Enforced }), err
}

// known reports whether the sidecar's copy of the system catalogs had the index before the transaction. For the index
// of a partition, the parent index counts.
func (n *newIndexes) known(index unique.Index) bool {
	schema, name, _ := strings.Cut(index.Index, ".")
	_, known := n.tx.schema.Lookup(nil, schema, name)
	return known
}

// compare searches all shards for two rows that conflict in the index, and returns the error for them. It also refuses
// a new index that cannot be enforced across shards. It searches again if rows move meanwhile.
func (n *newIndexes) compare(index unique.Index) error {
	if index.Obstacle != "" && !n.known(index) && n.scope.Spread() {
		return errUnprobed(index)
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

// fence has all sidecars block the statements that would write the indexes' tables without checking their unique values
// across shards, and returns when none runs. Open transactions that have routed such a statement are aborted, and new
// statements wait or are retried until the fence is lifted, as at the end of this transaction. It does nothing while
// the home shard owns all rows.
func (n *newIndexes) fence(indexes []unique.Index) {
	tx := n.tx
	var words []string
	for _, index := range indexes {
		if !index.Inherited || !n.known(index) { // The index of a new partition changes no statement's checks.
			words = append(words, tx.schema.WordsOfWriters(index.Root)...)
		}
	}
	if len(words) > 0 && !n.scope.Alone() {
		tx.ddl.SetFence(tx.ddlEnv(), words, true)
	}
}
