package syntax

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"
	"github.com/sqlc-dev/oliphant/parser"
	"google.golang.org/protobuf/proto"
)

// Deparse returns the text of a statement, with every operation in parentheses. It fails unless the text parses to the
// same tree again. An enum that the caller has left at zero matches any value.
//
// The library's deparser alone would not do: it leaves out parentheses that matter, as in (a or b) is null.
func Deparse(statement *ast.Node) (text string, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			text, err = "", fmt.Errorf("the deparser failed: %v", cause)
		}
	}()
	encoded, err := proto.Marshal(statement)
	if err != nil {
		return "", err
	}
	// A tree has no node for parentheses. A call of a function whose name is then removed from the text leaves them.
	marker := "in_parentheses"
	for bytes.Contains(encoded, []byte(marker)) {
		marker += "_"
	}
	marked := Clone(statement)
	parenthesize(marked, marker)
	if encoded, err = proto.Marshal(&ast.ParseResult{Stmts: []*ast.RawStmt{{Stmt: marked}}}); err != nil {
		return "", err
	}
	if text, err = parser.DeparseFromProtobuf(encoded); err != nil {
		return "", err
	}
	text = strings.ReplaceAll(text, marker, "")
	again, err := Parse(text)
	if err != nil {
		return "", fmt.Errorf("the deparser wrote no valid statement: %w", err)
	}
	if !Equal(statement, again) {
		return "", errors.New("the deparser changed the statement")
	}
	return text, nil
}

func parenthesize(root *ast.Node, marker string) {
	var operands []*ast.Node
	Walk(root, func(m Message) bool {
		switch n := m.(type) {
		case *ast.Node:
			if isOperation(n) {
				operands = append(operands, n)
			}
		case *ast.A_Indirection:
			if n.Arg.GetColumnRef() == nil && !isOperation(n.Arg) {
				operands = append(operands, n.Arg)
			}
		case *ast.TypeCast:
			// The deparser has other spellings for constants of these types.
			_, name := QualifiedName(n.TypeName.GetNames())
			if n.Arg.GetAConst() != nil && slices.Contains([]string{"bool", "point"}, name) {
				operands = append(operands, n.Arg)
			}
		}
		return true
	})
	for _, n := range operands {
		n.Node = &ast.Node_FuncCall{FuncCall: &ast.FuncCall{Funcname: NameList(marker), Args: []*ast.Node{{Node: n.Node}}}}
	}
}

// isOperation reports whether an expression is written with an operator, so that precedence matters.
func isOperation(n *ast.Node) bool {
	switch n := n.Node.(type) {
	case *ast.Node_AExpr:
		return n.AExpr.Kind != ast.A_Expr_Kind_AEXPR_NULLIF
	case *ast.Node_BoolExpr, *ast.Node_NullTest, *ast.Node_BooleanTest, *ast.Node_CollateClause,
		*ast.Node_JsonIsPredicate:
		return true
	case *ast.Node_SubLink:
		return n.SubLink.Testexpr != nil
	case *ast.Node_XmlExpr:
		return n.XmlExpr.Op == ast.XmlExprOp_IS_DOCUMENT
	case *ast.Node_FuncCall:
		_, name := QualifiedName(n.FuncCall.Funcname)
		return n.FuncCall.Funcformat == ast.CoercionForm_COERCE_SQL_SYNTAX &&
			slices.Contains([]string{"timezone", "overlaps", "is_normalized"}, name)
	}
	return false
}
