package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
)

// This file reads the clauses of a SELECT.

func isSetOperation(q *ast.SelectStmt) bool { return q.Larg != nil }

// firstArm returns the SELECT that names the columns of a query.
func firstArm(q *ast.SelectStmt) *ast.SelectStmt {
	for isSetOperation(q) {
		q = q.Larg
	}
	return q
}

// outputs returns the expressions of the select list.
func outputs(q *ast.SelectStmt) []*ast.Node { return valuesOf(firstArm(q).TargetList) }

func valuesOf(targets []*ast.Node) []*ast.Node {
	return each.Map(targets, func(t *ast.Node) *ast.Node { return t.GetResTarget().Val })
}

// isOpen reports whether a normal query has columns of which not even the number is known.
func isOpen(q *ast.SelectStmt) bool { return slices.ContainsFunc(outputs(q), isStar) }

// afterWhere returns the clauses that are computed from the rows that WHERE leaves.
func afterWhere(q *ast.SelectStmt) *ast.List {
	return list(slices.Concat(q.TargetList, q.ValuesLists, q.GroupClause, []*ast.Node{q.HavingClause}, q.WindowClause,
		q.DistinctClause, q.SortClause)...)
}

func bounds(q *ast.SelectStmt) *ast.List { return list(q.LimitCount, q.LimitOffset) }

func hasBounds(q *ast.SelectStmt) bool { return q.LimitCount != nil || q.LimitOffset != nil }

// sortKeys returns the items of ORDER BY.
func sortKeys(q *ast.SelectStmt) []*ast.Node {
	return each.Map(q.SortClause, func(s *ast.Node) *ast.Node { return s.GetSortBy().Node })
}

// distinctOn returns the items of DISTINCT ON.
func distinctOn(q *ast.SelectStmt) []*ast.Node {
	if len(q.DistinctClause) == 0 || q.DistinctClause[0].GetNode() == nil {
		return nil
	}
	return q.DistinctClause
}

// groupKeys returns the items of GROUP BY, also those in grouping sets and in parentheses.
func groupKeys(clause []*ast.Node) []*ast.Node {
	var keys []*ast.Node
	for _, n := range clause {
		switch {
		case n.GetGroupingSet() != nil:
			keys = append(keys, groupKeys(n.GetGroupingSet().Content)...)
		case n.GetRowExpr().GetRowFormat() == ast.CoercionForm_COERCE_IMPLICIT_CAST:
			keys = append(keys, groupKeys(n.GetRowExpr().Args)...)
		default:
			keys = append(keys, n)
		}
	}
	return keys
}

// commonGroupKeys returns the expressions by which every grouping set groups.
func commonGroupKeys(q *ast.SelectStmt) []*ast.Node {
	return meanings(q, groupKeys(slices.DeleteFunc(slices.Clone(q.GroupClause), isGroupingSet)))
}

func isGroupingSet(n *ast.Node) bool { return n.GetGroupingSet() != nil }

// position returns the index in the select list that an item of ORDER BY, GROUP BY or DISTINCT ON stands for, or -1.
func position(key *ast.Node) int { return int(key.GetAConst().GetIval().GetIval()) - 1 }

// meanings returns such items with each position replaced by its expression.
func meanings(q *ast.SelectStmt, keys []*ast.Node) []*ast.Node {
	values, keys := outputs(q), slices.Clone(keys)
	for i, key := range keys {
		if at := position(key); at >= 0 && at < len(values) {
			keys[i] = values[at]
		}
	}
	return keys
}

// windowOf returns the OVER clause of a call, or nil.
func windowOf(n *ast.Node) *ast.WindowDef {
	if f := n.GetFuncCall(); f != nil {
		return f.Over
	}
	return jsonAggregate(n).GetOver()
}

func jsonAggregate(n *ast.Node) *ast.JsonAggConstructor {
	if a := n.GetJsonArrayAgg(); a != nil {
		return a.Constructor
	}
	return n.GetJsonObjectAgg().GetConstructor()
}

// partitions returns the PARTITION BY list of each window function of a query.
func partitions(q *ast.SelectStmt) [][]*ast.Node {
	named := map[string][]*ast.Node{}
	for _, n := range q.WindowClause {
		w := n.GetWindowDef()
		named[w.Name] = slices.Concat(named[w.Refname], w.PartitionClause)
	}
	var all [][]*ast.Node
	walkLevel(afterWhere(q), func(n *ast.Node) bool {
		if w := windowOf(n); w != nil {
			all = append(all, slices.Concat(named[w.Name], named[w.Refname], w.PartitionClause))
		}
		return true
	})
	return all
}
