package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// This file tells which conditions of a query in normal form apply to which of its tables.

// filteredItem is an item of FROM that is no join, with the conditions without which a row of it is of no use.
type filteredItem struct {
	item       *ast.Node
	conditions []*ast.Node
}

func (f filteredItem) alias() string { return f.item.GetRangeVar().GetAlias().GetAliasname() }

// filteredItems returns those of a query's own FROM clause.
func filteredItems(q *ast.SelectStmt) (all []filteredItem) {
	var add func(item *ast.Node, conditions []*ast.Node)
	add = func(item *ast.Node, conditions []*ast.Node) {
		if j := item.GetJoinExpr(); j != nil {
			left, right := conditionsOfSides(j, conditions)
			add(j.Larg, left)
			add(j.Rarg, right)
			return
		}
		all = append(all, filteredItem{item, conditions})
	}
	for _, item := range q.FromClause {
		add(item, conjuncts(q.WhereClause))
	}
	return all
}

// conditionsOfSides takes the conditions that discard rows of a join, and returns those that discard rows of each side.
func conditionsOfSides(j *ast.JoinExpr, conditions []*ast.Node) (left, right []*ast.Node) {
	switch on := conjuncts(j.Quals); j.Jointype {
	case ast.JoinType_JOIN_INNER:
		both := slices.Concat(conditions, on)
		return both, both
	case ast.JoinType_JOIN_LEFT:
		return conditions, on
	case ast.JoinType_JOIN_RIGHT:
		return on, conditions
	}
	return nil, nil
}

// ownConditions returns copies of those conditions that a query of the table alone can evaluate a second time.
func (fs *facts) ownConditions(f filteredItem) (own []*ast.Node) {
	for _, c := range f.conditions {
		if (aliasSet{f.alias(): true}).cover(c) && fs.traitsOf(c)&(subquery|volatile) == 0 {
			own = append(own, syntax.Clone(c))
		}
	}
	return own
}

// equality says that a condition holds only if a column equals a value, or one of several.
type equality struct {
	condition *ast.Node
	column    columnID
	value     *ast.Node // an expression, a list, an array, or a SubLink
	at        int       // the column of a SubLink's query
}

// query returns that of a value which is a SubLink, or nil.
func (e equality) query() *ast.SelectStmt { return e.value.GetSubLink().GetSubselect().GetSelectStmt() }

// equalities returns those of some conditions for the columns of one relation, whose other columns they do not use.
func equalities(conditions []*ast.Node, alias string) (all []equality) {
	for _, c := range conditions {
		add := func(tested, value *ast.Node, at int) {
			if id, ok := columnIDOf(tested); ok && id.alias == alias {
				all = append(all, equality{c, id, value, at})
			}
		}
		switch e, link := c.GetAExpr(), c.GetSubLink(); {
		case link.GetSubLinkType() == ast.SubLinkType_ANY_SUBLINK:
			tested := []*ast.Node{link.Testexpr}
			if row := link.Testexpr.GetRowExpr(); row != nil {
				tested = row.Args
			}
			for i := range tested {
				if (len(link.OperName) == 0 || isBuiltIn(link.OperName, "=")) && !usedBy(link.Subselect)[alias] {
					add(tested[i], c, i)
				}
			}
		case e == nil || !isBuiltIn(e.Name, "="):
		case e.Kind == ast.A_Expr_Kind_AEXPR_OP && !usedBy(e.Lexpr)[alias]:
			add(e.Rexpr, e.Lexpr, 0)
		case e.Kind == ast.A_Expr_Kind_AEXPR_OP, e.Kind == ast.A_Expr_Kind_AEXPR_OP_ANY, e.Kind == ast.A_Expr_Kind_AEXPR_IN:
			if !usedBy(e.Rexpr)[alias] {
				add(e.Lexpr, e.Rexpr, 0)
			}
		}
	}
	return all
}

// fixesAll reports whether each of some columns, of which there is at least one, has an equality.
func fixesAll(all []equality, columns []string) bool {
	return len(columns) > 0 && !slices.ContainsFunc(columns, func(name string) bool {
		return !slices.ContainsFunc(all, func(e equality) bool { return e.column.name == name })
	})
}

// isIndependent reports whether a query can run by itself: it uses no row of a query around it, no WITH query that is
// defined there, and no rows of an earlier stage.
func (fs *facts) isIndependent(q *ast.SelectStmt) bool {
	var defined, needed []string
	walk(q, func(n *ast.Node) bool {
		if with := n.GetCommonTableExpr(); with != nil {
			defined = append(defined, with.Ctename)
		}
		if r := n.GetRangeVar(); r != nil && r.Alias != nil && !fs.isTable(n) {
			needed = append(needed, r.Relname)
		}
		return true
	})
	return !isCorrelated(q) && !slices.ContainsFunc(needed, func(name string) bool { return !slices.Contains(defined, name) })
}

// isTable reports whether a node is a mention of a table.
func (fs *facts) isTable(n *ast.Node) bool {
	_, found := fs.tables[n.GetRangeVar().GetAlias().GetAliasname()]
	return found
}

// tablesIn returns the aliases of the tables that a tree reads. The target of a write is not among them.
func (fs *facts) tablesIn(root syntax.Message) (aliases []string) {
	walk(root, func(n *ast.Node) bool {
		if fs.isTable(n) {
			aliases = append(aliases, n.GetRangeVar().Alias.Aliasname)
		}
		return true
	})
	return aliases
}

// columnRefs returns references to some columns of a relation.
func columnRefs(alias string, names []string) []*ast.Node {
	return each.Map(names, func(name string) *ast.Node { return columnRef(alias, name) })
}
