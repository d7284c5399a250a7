package scatter

import (
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// This file makes and reads single nodes. It knows neither the schema nor the meaning of names.

// walk calls visit for each node of a tree, but not below one for which visit returns false.
func walk(root syntax.Message, visit func(*ast.Node) bool) {
	syntax.Walk(root, func(m syntax.Message) bool {
		n, ok := m.(*ast.Node)
		return !ok || visit(n)
	})
}

// walkLevel is walk that visits the subqueries, but nothing inside them. The arms of a set operation are no subqueries.
func walkLevel(root syntax.Message, visit func(*ast.Node) bool) {
	walk(root, func(n *ast.Node) bool { return visit(n) && n.GetSelectStmt() == nil })
}

// list makes one tree of several. It shares their nodes.
func list(nodes ...*ast.Node) *ast.List { return &ast.List{Items: nodes} }

// expr returns the tree of a constant template, in which $n stands for a copy of args[n-1].
func expr(template string, args ...*ast.Node) *ast.Node {
	e, err := syntax.ParseExpr(template)
	if err != nil {
		panic(err)
	}
	walk(e, func(n *ast.Node) bool {
		param := n.GetParamRef()
		if param != nil {
			n.Node = syntax.Clone(args[param.Number-1]).Node
		}
		return param == nil
	})
	return e
}

// take returns a new node with the content of n, which it replaces.
func take(n, replacement *ast.Node) *ast.Node {
	old := &ast.Node{Node: n.Node}
	n.Node = replacement.Node
	return old
}

func integer(i int) *ast.Node {
	value := &ast.A_Const_Ival{Ival: &ast.Integer{Ival: int32(i)}}
	return &ast.Node{Node: &ast.Node_AConst{AConst: &ast.A_Const{Val: value}}}
}

func stringConstant(text string) *ast.Node {
	value := &ast.A_Const{Val: &ast.A_Const_Sval{Sval: &ast.String{Sval: text}}, Location: -1}
	return &ast.Node{Node: &ast.Node_AConst{AConst: value}}
}

func array(elements []*ast.Node) *ast.Node {
	return &ast.Node{Node: &ast.Node_AArrayExpr{AArrayExpr: &ast.A_ArrayExpr{Elements: elements}}}
}

func truth() *ast.Node {
	value := &ast.A_Const_Boolval{Boolval: &ast.Boolean{Boolval: true}}
	return &ast.Node{Node: &ast.Node_AConst{AConst: &ast.A_Const{Val: value}}}
}

func columnRef(names ...string) *ast.Node {
	return &ast.Node{Node: &ast.Node_ColumnRef{ColumnRef: &ast.ColumnRef{Fields: syntax.NameList(names...)}}}
}

// star returns alias.*.
func star(alias string) *ast.Node {
	n := columnRef(alias)
	n.GetColumnRef().Fields = append(n.GetColumnRef().Fields, &ast.Node{Node: &ast.Node_AStar{AStar: &ast.A_Star{}}})
	return n
}

// isStar reports whether an expression ends in *, so that a select list makes several columns of it.
func isStar(n *ast.Node) bool {
	fields := slices.Concat(n.GetColumnRef().GetFields(), n.GetAIndirection().GetIndirection())
	return len(fields) > 0 && fields[len(fields)-1].GetAStar() != nil
}

func coalesce(args ...*ast.Node) *ast.Node {
	return &ast.Node{Node: &ast.Node_CoalesceExpr{CoalesceExpr: &ast.CoalesceExpr{Args: args}}}
}

func target(name string, value *ast.Node) *ast.Node {
	return &ast.Node{Node: &ast.Node_ResTarget{ResTarget: &ast.ResTarget{Name: name, Val: value}}}
}

// newSelect returns SELECT values FROM items WHERE conditions.
func newSelect(values, items, conditions []*ast.Node) *ast.SelectStmt {
	q := &ast.SelectStmt{Op: ast.SetOperation_SETOP_NONE, FromClause: items, WhereClause: and(conditions...)}
	q.TargetList = each.Map(values, func(v *ast.Node) *ast.Node { return target("", v) })
	return q
}

func selectNode(q *ast.SelectStmt) *ast.Node {
	return &ast.Node{Node: &ast.Node_SelectStmt{SelectStmt: q}}
}

func subselect(q *ast.SelectStmt, alias *ast.Alias) *ast.Node {
	item := &ast.RangeSubselect{Subquery: selectNode(q), Alias: alias}
	return &ast.Node{Node: &ast.Node_RangeSubselect{RangeSubselect: item}}
}

// numbered returns the name of a column that the planner has made.
func numbered(i int) string { return "c" + strconv.Itoa(i+1) }

// conjuncts returns the conditions that must all hold, without those that are the constant true.
func conjuncts(condition *ast.Node) []*ast.Node {
	if condition == nil || condition.GetAConst().GetBoolval().GetBoolval() {
		return nil
	}
	if condition.GetBoolExpr().GetBoolop() != ast.BoolExprType_AND_EXPR {
		return []*ast.Node{condition}
	}
	return each.FlatMap(condition.GetBoolExpr().Args, conjuncts)
}

// and joins conditions, which may be nil. It returns nil if none is left.
func and(conditions ...*ast.Node) *ast.Node {
	all := each.FlatMap(conditions, conjuncts)
	switch len(all) {
	case 0:
		return nil
	case 1:
		return all[0]
	}
	return &ast.Node{Node: &ast.Node_BoolExpr{BoolExpr: &ast.BoolExpr{Boolop: ast.BoolExprType_AND_EXPR, Args: all}}}
}

func indexOf(among []*ast.Node, n *ast.Node) int {
	return slices.IndexFunc(among, func(other *ast.Node) bool { return syntax.Equal(n, other) })
}

// intern returns the index of an expression in a list, to which it adds a copy if there is none.
func intern(among *[]*ast.Node, n *ast.Node) int {
	i := indexOf(*among, n)
	if i < 0 {
		i, *among = len(*among), append(*among, syntax.Clone(n))
	}
	return i
}

// isBuiltIn reports whether the name of an operator or a type is a given one of pg_catalog.
func isBuiltIn(names []*ast.Node, name string) bool {
	schema, last := syntax.QualifiedName(names)
	return last == name && (schema == "" || schema == "pg_catalog")
}

// numberedAlias returns an alias that gives so many columns their numbers as names.
func numberedAlias(name string, columns int) *ast.Alias {
	alias := &ast.Alias{Aliasname: name}
	for i := range columns {
		alias.Colnames = append(alias.Colnames, syntax.NameList(numbered(i))...)
	}
	return alias
}

func subLink(kind ast.SubLinkType, tested *ast.Node, q *ast.SelectStmt) *ast.Node {
	link := &ast.SubLink{SubLinkType: kind, Testexpr: tested, Subselect: selectNode(q)}
	return &ast.Node{Node: &ast.Node_SubLink{SubLink: link}}
}

func exists(q *ast.SelectStmt) *ast.Node { return subLink(ast.SubLinkType_EXISTS_SUBLINK, nil, q) }

// among returns (values) IN (q).
func among(values []*ast.Node, q *ast.SelectStmt) *ast.Node {
	tested := values[0]
	if len(values) > 1 {
		row := &ast.RowExpr{Args: values, RowFormat: ast.CoercionForm_COERCE_IMPLICIT_CAST}
		tested = &ast.Node{Node: &ast.Node_RowExpr{RowExpr: row}}
	}
	return subLink(ast.SubLinkType_ANY_SUBLINK, syntax.Clone(tested), q)
}
