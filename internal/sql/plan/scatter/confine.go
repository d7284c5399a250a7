package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

const vnodeColumn = "ringside_vnode"

// addPart confines the sharded tables of a statement, and adds it to the plan.
func (p *planner) addPart(statement *ast.Node) {
	proof := p.proveKeys(statement)
	p.confineQueries(statement)
	p.plan.Parts = append(p.plan.Parts, Part{SQL: p.print(statement), proof: proof})
}

// proveKeys returns the proof that a query needs only the rows of given shard keys, or nil.
func (p *planner) proveKeys(query *ast.Node) *bind.Proof {
	if p.err != nil {
		return nil
	}
	// The proof finds a literal by its location. Those of views and of the planner's own constants are in other texts.
	walk(query, func(n *ast.Node) bool {
		if c := n.GetAConst(); c != nil && !p.markers.isMarker(c) {
			c.Location = -1
		}
		return true
	})
	if proof, ok := bind.ProveQuery(p.in.Schema, p.in.Path, p.in.Text, query); ok && proof.HasOperands() {
		return &proof
	}
	return nil
}

// confineQueries confines the tables of each SELECT in a statement for the shards, and chooses its clocks.
func (p *planner) confineQueries(root syntax.Message) {
	p.chooseClocks(root)
	var queries []*ast.SelectStmt
	syntax.Walk(root, func(m syntax.Message) bool {
		if q, ok := m.(*ast.SelectStmt); ok {
			queries = append(queries, q)
		}
		return true
	})
	for _, q := range queries {
		if hasFullJoin(q) {
			p.regroup(q)
		}
		q.WhereClause = p.confineFrom(q.FromClause, q.WhereClause)
	}
}

func hasFullJoin(q *ast.SelectStmt) (found bool) {
	walkLevel(list(q.FromClause...), func(n *ast.Node) bool {
		found = found || n.GetJoinExpr().GetJointype() == ast.JoinType_JOIN_FULL
		return !found
	})
	return found
}

// confineFrom confines the tables of a FROM clause, and returns its WHERE clause with the conditions that belong there.
func (p *planner) confineFrom(items []*ast.Node, where *ast.Node) *ast.Node {
	for _, item := range items {
		where = p.confined(where, p.confineJoins(item))
	}
	return where
}

// confineJoins confines the tables for which an outer join may put NULLs, and returns the others.
func (p *planner) confineJoins(item *ast.Node) (tables []*ast.Node) {
	if r := item.GetRangeVar(); r != nil && p.relationTraits(r) == sharded {
		return []*ast.Node{item}
	}
	j := item.GetJoinExpr()
	if j == nil {
		return nil
	}
	left, right := p.confineJoins(j.Larg), p.confineJoins(j.Rarg)
	switch j.Jointype {
	case ast.JoinType_JOIN_LEFT:
		j.Quals, right = p.confined(j.Quals, right), nil
	case ast.JoinType_JOIN_RIGHT:
		j.Quals, left = p.confined(j.Quals, left), nil
	case ast.JoinType_JOIN_FULL:
		p.confineApart(slices.Concat(left, right)) // neither ON nor WHERE drops a row before this join
		return nil
	}
	return slices.Concat(left, right)
}

// confineApart confines each table in a subquery. Where a condition will do that is avoided, as a subquery is no table:
// it has no primary key and no row type.
func (p *planner) confineApart(tables []*ast.Node) {
	for _, table := range tables {
		alias, inner := table.GetRangeVar().Alias.Aliasname, &ast.Node{Node: table.Node}
		condition := p.confined(nil, []*ast.Node{inner})
		q := newSelect([]*ast.Node{star(alias)}, []*ast.Node{inner}, []*ast.Node{condition})
		take(table, subselect(q, &ast.Alias{Aliasname: alias}))
	}
}

// confined returns a condition, which may be nil, together with those that confine tables.
func (p *planner) confined(condition *ast.Node, tables []*ast.Node) *ast.Node {
	for _, n := range tables {
		alias := n.GetRangeVar().Alias.Aliasname
		table, vnode := p.tables[alias], ""
		if slices.ContainsFunc(table.Columns, func(c pgcatalog.Column) bool { return c.Name == vnodeColumn }) {
			vnode = syntax.Quote(alias, vnodeColumn)
		}
		owned := hole{kind: confineHole, key: syntax.Quote(alias, table.Column), vnode: vnode}
		condition = and(condition, p.markers.constant(owned))
	}
	return condition
}
