package scatter

import (
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// columnName returns the name that the server gives a column without AS.
func columnName(n *ast.Node) string {
	if name, _ := suggestedName(n); name != "" {
		return name
	}
	return "?column?"
}

// suggestedName also reports whether the name holds against that of a cast or a CASE around the expression.
func suggestedName(n *ast.Node) (name string, holds bool) {
	switch e := n.GetNode().(type) {
	case *ast.Node_ColumnRef:
		return lastName(e.ColumnRef.Fields), true
	case *ast.Node_AIndirection:
		if name := lastName(e.AIndirection.Indirection); name != "" {
			return name, true
		}
		return suggestedName(e.AIndirection.Arg)
	case *ast.Node_FuncCall:
		return lastName(e.FuncCall.Funcname), true
	case *ast.Node_CollateClause:
		return suggestedName(e.CollateClause.Arg)
	case *ast.Node_TypeCast:
		if name, holds := suggestedName(e.TypeCast.Arg); holds {
			return name, true
		}
		return lastName(e.TypeCast.TypeName.Names), false
	case *ast.Node_CaseExpr:
		if name, holds := suggestedName(e.CaseExpr.Defresult); holds {
			return name, true
		}
		return "case", false
	case *ast.Node_SubLink:
		name = subqueryName(e.SubLink)
	case *ast.Node_AExpr:
		if e.AExpr.Kind == ast.A_Expr_Kind_AEXPR_NULLIF {
			name = "nullif"
		}
	case *ast.Node_MinMaxExpr:
		name = keyword(e.MinMaxExpr.Op.String(), "IS_")
	case *ast.Node_XmlExpr:
		if e.XmlExpr.Op != ast.XmlExprOp_IS_DOCUMENT {
			name = keyword(e.XmlExpr.Op.String(), "IS_")
		}
	case *ast.Node_SqlvalueFunction:
		name = strings.TrimSuffix(keyword(e.SqlvalueFunction.Op.String(), "SVFOP_"), "_n")
	case *ast.Node_JsonFuncExpr:
		name = strings.TrimSuffix(strings.ToLower(e.JsonFuncExpr.Op.String()), "_op")
	default:
		name = fixedName(n)
	}
	return name, name != ""
}

func fixedName(n *ast.Node) string {
	switch n.GetNode().(type) {
	case *ast.Node_AArrayExpr:
		return "array"
	case *ast.Node_RowExpr:
		return "row"
	case *ast.Node_CoalesceExpr:
		return "coalesce"
	case *ast.Node_GroupingFunc:
		return "grouping"
	case *ast.Node_XmlSerialize:
		return "xmlserialize"
	case *ast.Node_JsonParseExpr:
		return "json"
	case *ast.Node_JsonScalarExpr:
		return "json_scalar"
	case *ast.Node_JsonSerializeExpr:
		return "json_serialize"
	case *ast.Node_JsonObjectConstructor:
		return "json_object"
	case *ast.Node_JsonArrayConstructor, *ast.Node_JsonArrayQueryConstructor:
		return "json_array"
	case *ast.Node_JsonObjectAgg:
		return "json_objectagg"
	case *ast.Node_JsonArrayAgg:
		return "json_arrayagg"
	}
	return ""
}

func subqueryName(link *ast.SubLink) string {
	switch link.SubLinkType {
	case ast.SubLinkType_EXISTS_SUBLINK:
		return "exists"
	case ast.SubLinkType_ARRAY_SUBLINK:
		return "array"
	case ast.SubLinkType_EXPR_SUBLINK:
		targets := firstArm(link.Subselect.GetSelectStmt()).TargetList
		if len(targets) == 0 {
			return "column1" // of VALUES
		}
		if name := targets[0].GetResTarget().Name; name != "" {
			return name
		}
		return columnName(targets[0].GetResTarget().Val)
	}
	return ""
}

func keyword(constant, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(constant, prefix))
}

// lastName returns the last element of a list that is a name, not a subscript or *.
func lastName(parts []*ast.Node) string {
	for _, name := range slices.Backward(syntax.Names(parts)) {
		if name != "" {
			return name
		}
	}
	return ""
}
