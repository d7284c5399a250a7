package bind

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// condition outlines a WHERE or ON clause.
func (o *Outliner) condition(tree *ast.Node) *condition {
	switch n := tree.GetNode().(type) {
	case *ast.Node_BoolExpr:
		if n.BoolExpr.Boolop == ast.BoolExprType_NOT_EXPR {
			return nil
		}
		parts := each.Map(n.BoolExpr.Args, o.condition)
		if n.BoolExpr.Boolop == ast.BoolExprType_AND_EXPR {
			return allOf(parts)
		}
		return anyOf(parts)
	case *ast.Node_AExpr:
		if e := n.AExpr; isEquals(e.Name) {
			switch e.Kind {
			case ast.A_Expr_Kind_AEXPR_OP:
				return o.oneOf(e.Lexpr, []*ast.Node{e.Rexpr})
			case ast.A_Expr_Kind_AEXPR_IN:
				return o.oneOf(e.Lexpr, e.Rexpr.GetList().GetItems())
			case ast.A_Expr_Kind_AEXPR_OP_ANY:
				return equality(o.expr(e.Lexpr), o.elements(e.Rexpr))
			}
		}
	case *ast.Node_SubLink:
		link := n.SubLink
		if link.SubLinkType != ast.SubLinkType_ANY_SUBLINK || len(link.OperName) > 0 && !isEquals(link.OperName) {
			return nil
		}
		if row := link.Testexpr.GetRowExpr(); row != nil {
			return &condition{row: o.exprs(row.Args), subquery: o.sublinks[link]}
		}
		return &condition{row: []expr{o.expr(link.Testexpr)}, subquery: o.sublinks[link]}
	}
	return nil
}

func isEquals(operator []*ast.Node) bool {
	name := QualifiedName(operator)
	return name.Name == "=" && isCatalogName(name)
}

func isCatalogName(name Name) bool { return name.Schema == "" || name.Schema == "pg_catalog" }

func allOf(parts []*condition) *condition {
	parts = slices.DeleteFunc(parts, func(c *condition) bool { return c == nil })
	if len(parts) == 0 {
		return nil
	}
	return &condition{all: parts}
}

func anyOf(parts []*condition) *condition {
	if slices.Contains(parts, nil) {
		return nil
	}
	return &condition{any: parts}
}

func equality(left expr, right []expr) *condition {
	isOther := func(e expr) bool { return e.kind == otherExpr }
	if isOther(left) || slices.ContainsFunc(right, isOther) {
		return nil
	}
	return &condition{left: left, right: right}
}

// oneOf outlines left IN (right). If left is a row, each of its columns equals that column of one of the rows.
func (o *Outliner) oneOf(left *ast.Node, right []*ast.Node) *condition {
	if left.GetRowExpr() == nil {
		return equality(o.expr(left), o.exprs(right))
	}
	row := o.exprs(left.GetRowExpr().Args)
	columns := make([][]expr, len(row))
	for _, n := range right {
		other := o.exprs(n.GetRowExpr().GetArgs())
		for i := range row {
			columns[i] = append(columns[i], exprAt(other, i))
		}
	}
	parts := make([]*condition, len(row))
	for i := range row {
		parts[i] = equality(row[i], columns[i])
	}
	return allOf(parts)
}

// exprAt returns the expression for a column of a row. If the row is too short, that is the column's default.
func exprAt(row []expr, i int) expr {
	switch {
	case i < len(row):
		return row[i]
	case len(row) > 0 && row[len(row)-1].kind == fieldsExpr:
		return expr{}
	}
	return expr{kind: defaultExpr}
}

// exprs outlines the expressions of a row. It ends with the first that may stand for several columns.
func (o *Outliner) exprs(list []*ast.Node) []expr {
	out := make([]expr, 0, len(list))
	for _, n := range list {
		e := o.expr(n)
		if e.kind == starExpr || e.kind == fieldsExpr {
			return append(out, expr{kind: fieldsExpr})
		}
		out = append(out, e)
	}
	return out
}

func (o *Outliner) expr(tree *ast.Node) expr {
	if value, ok := OperandOf(o.text, tree); ok {
		if value.param == 0 {
			value.repeats = o.repeats.Of(value.literal)
		}
		return expr{kind: operandExpr, operand: &value}
	}
	if old := KeptKey(tree); old != nil {
		return o.expr(old)
	}
	switch n := tree.GetNode().(type) {
	case *ast.Node_ColumnRef:
		parts := syntax.Names(n.ColumnRef.Fields)
		if last := len(parts) - 1; parts[last] == "" {
			return expr{kind: starExpr, column: parts[:last]}
		}
		return expr{kind: columnExpr, column: parts}
	case *ast.Node_AIndirection:
		if steps := n.AIndirection.Indirection; steps[len(steps)-1].GetAStar() != nil {
			return expr{kind: fieldsExpr}
		}
	case *ast.Node_AConst:
		if n.AConst.Isnull {
			return expr{kind: nullExpr}
		}
	case *ast.Node_SetToDefault:
		return expr{kind: defaultExpr}
	case *ast.Node_SubLink:
		if n.SubLink.SubLinkType == ast.SubLinkType_EXPR_SUBLINK {
			return expr{kind: subqueryExpr, subquery: o.sublinks[n.SubLink]}
		}
	case *ast.Node_TypeCast:
		if cast := columnCastOf(n.TypeCast.TypeName); cast != noCast && n.TypeCast.Arg.GetColumnRef() != nil {
			if e := o.expr(n.TypeCast.Arg); e.kind == columnExpr {
				e.cast = cast
				return e
			}
		}
	}
	return expr{}
}

// KeptKey returns x for a call ringside.same_key(x, ...), which gives x or fails. For any other node it returns nil.
func KeptKey(tree *ast.Node) *ast.Node {
	if call := tree.GetFuncCall(); len(call.GetArgs()) == 2 && QualifiedName(call.Funcname) == (Name{"ringside", "same_key"}) {
		return call.Args[0]
	}
	return nil
}

func columnCastOf(t *ast.TypeName) columnCast {
	name := QualifiedName(t.Names)
	switch {
	case !isCatalogName(name) || len(t.Typmods) > 0 || len(t.ArrayBounds) > 0:
		return noCast
	case name.Name == "text" || name.Name == "varchar":
		return toText
	case name.Name == "int8":
		return toBigint
	}
	return noCast
}

// elements outlines the array in = ANY (array).
func (o *Outliner) elements(array *ast.Node) []expr {
	if value, ok := OperandOf(o.text, array); ok {
		return []expr{{kind: arrayExpr, operand: &value}}
	}
	cast := array.GetTypeCast()
	if cast != nil {
		array = cast.Arg
	}
	if array.GetAArrayExpr() == nil {
		return []expr{{}}
	}
	elements := o.exprs(array.GetAArrayExpr().Elements)
	if cast == nil {
		return elements
	}
	for _, e := range elements {
		ok := e.kind == nullExpr
		if e.kind == operandExpr {
			*e.operand, ok = castOperand(o.text, *e.operand, cast.TypeName, false)
		}
		if !ok {
			return []expr{{}}
		}
	}
	return elements
}

// OperandOf returns the operand that an expression is: a literal or a parameter, with casts.
func OperandOf(text *syntax.Scanned, tree *ast.Node) (Operand, bool) {
	switch n := tree.GetNode().(type) {
	case *ast.Node_AConst:
		if !n.AConst.Isnull && n.AConst.GetBoolval() == nil {
			index, negative, ok := text.LiteralAt(n.AConst.Location)
			return Operand{literal: int32(index), negative: negative}, ok
		}
	case *ast.Node_ParamRef:
		return paramOperand(n.ParamRef.Number), n.ParamRef.Number > 0
	case *ast.Node_TypeCast:
		if inner, ok := OperandOf(text, n.TypeCast.Arg); ok {
			return castOperand(text, inner, n.TypeCast.TypeName, len(n.TypeCast.TypeName.ArrayBounds) > 0)
		}
	}
	return Operand{}, false
}

func castOperand(text *syntax.Scanned, value Operand, t *ast.TypeName, array bool) (Operand, bool) {
	modifiers := make([]Operand, len(t.Typmods))
	for i, n := range t.Typmods {
		var ok bool
		if modifiers[i], ok = OperandOf(text, n); !ok {
			return Operand{}, false
		}
	}
	return value.castTo(syntax.Names(t.Names), array, modifiers...)
}
