package scatter

import (
	"cmp"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file plans a query of home and reference tables that locks rows of bind.Schema.Parents FOR UPDATE. The home shard
// runs the client's query, which also returns the primary keys of those rows, so that the engine can lock their copies.

// Parent is a table whose copies must be locked too.
type Parent struct {
	Table string   // quoted, with its schema
	Key   []string // the columns of its primary key, quoted
	// Skips says that the query passes over locked rows. It then leaves out the keys that Fill.Parts has at the
	// Parent's index.
	Skips  bool
	NoWait bool
}

// planParentLocks reports whether a statement, which is not bound yet, is such a query. Other stages reduce the forms
// that it does not take to this one.
func (s *stager) planParentLocks(q *ast.SelectStmt) bool {
	if len(q.GetLockingClause()) == 0 || q.WithClause != nil || !s.locksOnlyAtHome(q) {
		return false
	}
	rewritten := syntax.Clone(q)
	var parents []Parent
	for _, f := range filteredItems(q) {
		item := syntax.Clone(f.item)
		r := item.GetRangeVar()
		if r != nil {
			r.Alias = cmp.Or(r.Alias, &ast.Alias{Aliasname: r.Relname})
		}
		strength, policy := strongest(locksOn(q, item))
		if strength != ast.LockClauseStrength_LCS_FORUPDATE || item.GetRangeFunction() != nil {
			continue
		}
		if r == nil {
			return false
		}
		table, _ := s.in.Schema.Lookup(s.in.Path, r.Schemaname, r.Relname)
		if s.in.Schema.ParentIn(table.Relation) == "" {
			continue
		}
		if len(table.PrimaryKey) == 0 || len(r.Alias.Colnames) > 0 {
			return false
		}
		parents = append(parents, s.addParent(rewritten, len(parents), r.Alias.Aliasname, table, policy))
	}
	if len(parents) == 0 {
		return false
	}
	s.plan.Parents, s.plan.Volatile = parents, true
	s.addStep(step{selectNode(rewritten), -1})
	return true
}

// locksOnlyAtHome reports whether a query uses no sharded table, and has no subquery that locks rows.
func (s *stager) locksOnlyAtHome(q *ast.SelectStmt) bool {
	ok := true
	walk(q, func(n *ast.Node) bool {
		if call := n.GetFuncCall(); call != nil {
			s.checkCall(call)
		}
		if r := n.GetRangeVar(); r != nil {
			table, _ := s.in.Schema.Lookup(s.in.Path, r.Schemaname, r.Relname)
			ok = ok && table.Placement != bind.PlacedSharded && table.Placement != bind.PlacedDependent
		}
		if n.GetLockingClause() != nil {
			ok = ok && slices.Contains(q.LockingClause, n)
			return false // its names are aliases
		}
		return ok
	})
	return ok
}

// strongest combines the locking clauses of one table as a server does.
func strongest(clauses []*ast.Node) (strength ast.LockClauseStrength, policy ast.LockWaitPolicy) {
	for _, n := range clauses {
		strength = max(strength, n.GetLockingClause().Strength)
		policy = max(policy, n.GetLockingClause().WaitPolicy)
	}
	return strength, policy
}

// addParent appends the primary key of a table to the columns of a query.
func (s *stager) addParent(q *ast.SelectStmt, part int, alias string, table bind.Relation, policy ast.LockWaitPolicy) Parent {
	parent := Parent{
		Table: bind.Quote(table.Relation),
		Skips: policy == ast.LockWaitPolicy_LockWaitSkip, NoWait: policy == ast.LockWaitPolicy_LockWaitError,
	}
	for _, name := range table.PrimaryKey {
		parent.Key = append(parent.Key, syntax.Quote(name))
		q.TargetList = append(q.TargetList, target("ringside_key", columnRef(alias, name)))
	}
	if parent.Skips {
		skipped := selectFrom("skipped", len(parent.Key), s.rowsOf(part, "skipped", len(parent.Key)))
		q.WhereClause = and(q.WhereClause, expr("not $1", among(columnRefs(alias, table.PrimaryKey), skipped)))
	}
	s.plan.Tables = append(s.plan.Tables, table.Schema+"."+table.Name)
	return parent
}
