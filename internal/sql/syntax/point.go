package syntax

import "github.com/sqlc-dev/oliphant/ast"

// Point is the syntax of a SELECT that reads plain columns of one table, by equalities between columns and values. It
// says nothing of what the names stand for, nor whether a server accepts the statement.
type Point struct {
	Schema, Table string // Schema is empty if the name is not qualified

	Columns []string // of the equalities
	Values  []Value  // one for each of Columns
	Order   []string // the columns of ORDER BY

	Limit, Offset *Value     // nil: none
	Constants     [][2]Value // equalities such as 1 = 1
}

// Value is a literal or a parameter of a Point, with at most one cast.
type Value struct {
	Param    int // n of $n; 0 for a literal
	Literal  int // index in Scanned.Literals
	Negative bool
	Cast     uint32 // the OID of the type; 0: none
}

// maxName is the length to which a server cuts a name, and then sends a notice.
const maxName = 63

// castTypes has the OIDs of the types that a Value may be cast to.
var castTypes = map[string]uint32{"int2": 21, "int4": 23, "int8": 20, "text": 25, "varchar": 1043, "uuid": 2950}

// pointReader fills a Point. Its methods report whether they know all of the syntax that they are given.
type pointReader struct {
	Point
	text     *Scanned
	literals int // taken so far
}

// PointOf returns nil unless s is a Point.
func PointOf(s *ast.SelectStmt, text *Scanned) *Point {
	if s == nil || len(s.FromClause) != 1 || len(s.TargetList) == 0 || s.WhereClause == nil {
		return nil
	}
	r := pointReader{text: text}
	if !onlyPointClauses(s) || !r.table(s.FromClause[0].GetRangeVar()) || !r.condition(s.WhereClause) ||
		!r.order(s.SortClause) || !r.count(s.LimitCount, &r.Limit) || !r.count(s.LimitOffset, &r.Offset) {
		return nil
	}
	for _, target := range s.TargetList {
		t := target.GetResTarget()
		if _, ok := columnName(t.GetVal()); !ok || len(t.Name) >= maxName {
			return nil
		}
	}
	if len(r.Columns) == 0 || r.literals != len(text.Literals) { // such as that of UESCAPE, which the shape leaves out
		return nil
	}
	return new(r.Point)
}

func onlyPointClauses(s *ast.SelectStmt) bool {
	return s.IntoClause == nil && s.HavingClause == nil && s.WithClause == nil &&
		len(s.DistinctClause)+len(s.GroupClause)+len(s.WindowClause)+len(s.LockingClause) == 0 &&
		s.LimitOption != ast.LimitOption_LIMIT_OPTION_WITH_TIES
}

func (r *pointReader) table(t *ast.RangeVar) bool {
	if t == nil || !t.Inh || t.Catalogname != "" || len(t.Alias.GetColnames()) > 0 {
		return false
	}
	r.Schema, r.Table = t.Schemaname, t.Relname
	return max(len(t.Schemaname), len(t.Relname), len(t.Alias.GetAliasname())) < maxName
}

// columnName returns the last part of a reference to a column, which is empty for *.
func columnName(n *ast.Node) (name string, ok bool) {
	for _, name = range Names(n.GetColumnRef().GetFields()) {
		if len(name) >= maxName {
			return "", false
		}
	}
	return name, n.GetColumnRef() != nil
}

func (r *pointReader) condition(n *ast.Node) bool {
	if and := n.GetBoolExpr(); and != nil {
		for _, arg := range and.Args {
			if !r.condition(arg) {
				return false
			}
		}
		return and.Boolop == ast.BoolExprType_AND_EXPR
	}
	e := n.GetAExpr()
	if e == nil || len(e.Name) != 1 || e.Name[0].GetString_().GetSval() != "=" {
		return n.GetAConst().GetBoolval().GetBoolval()
	}
	if list := e.Rexpr.GetList().GetItems(); e.Kind == ast.A_Expr_Kind_AEXPR_IN && len(list) == 1 {
		return r.equality(e.Lexpr, list[0])
	}
	return e.Kind == ast.A_Expr_Kind_AEXPR_OP && r.equality(e.Lexpr, e.Rexpr)
}

func (r *pointReader) equality(left, right *ast.Node) bool {
	if right.GetColumnRef() != nil {
		left, right = right, left
	}
	v, ok := r.value(right)
	if column, is := columnName(left); is {
		r.Columns, r.Values = append(r.Columns, column), append(r.Values, v)
		return ok
	}
	other, otherOK := r.value(left)
	r.Constants = append(r.Constants, [2]Value{other, v})
	return ok && otherOK
}

func (r *pointReader) order(list []*ast.Node) bool {
	for _, n := range list {
		by := n.GetSortBy()
		column, ok := columnName(by.GetNode())
		if !ok || len(by.UseOp) > 0 {
			return false
		}
		r.Order = append(r.Order, column)
	}
	return true
}

// count takes the value of LIMIT or OFFSET.
func (r *pointReader) count(n *ast.Node, into **Value) bool {
	if n == nil || n.GetAConst().GetIsnull() {
		return true
	}
	v, ok := r.value(n)
	*into = &v
	return ok
}

func (r *pointReader) value(n *ast.Node) (v Value, ok bool) {
	if c := n.GetTypeCast(); c != nil {
		t := c.TypeName
		schema, name := QualifiedName(t.Names)
		v.Cast, n = castTypes[name], c.Arg
		if v.Cast == 0 || schema != "" && schema != "pg_catalog" || len(t.Typmods)+len(t.ArrayBounds) > 0 {
			return v, false
		}
	}
	if p := n.GetParamRef(); p != nil {
		v.Param = int(p.Number)
		return v, v.Param > 0
	}
	if n.GetAConst() == nil {
		return v, false
	}
	v.Literal, v.Negative, ok = r.text.LiteralAt(n.GetAConst().Location)
	r.literals++
	return v, ok
}
