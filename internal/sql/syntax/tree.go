package syntax

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"
	"github.com/sqlc-dev/oliphant/parser"
	"google.golang.org/protobuf/proto"
)

// Parse returns the tree of a text that has one statement. The text must be UTF-8; see AsUTF8.
//
// The columns of SET (a, b) = ... share one source node.
func Parse(text string) (statement *ast.Node, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			statement, err = nil, fmt.Errorf("the parser failed: %v", cause)
		}
	}()
	if !utf8.ValidString(text) {
		return nil, errors.New("the text is not UTF-8")
	}
	tree, err := parser.ParseToTree(text)
	if err != nil {
		return nil, err
	}
	if len(tree.Stmts) != 1 {
		return nil, errors.New("the text is not one statement")
	}
	return tree.Stmts[0].Stmt, nil
}

// AsUTF8 makes a text in another client encoding fit for Parse, with every position kept. The tree is good for
// analysis only: its names and constants have lost their characters beyond ASCII.
func AsUTF8(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	b := []byte(text)
	for i, c := range b {
		if c >= utf8.RuneSelf {
			b[i] = '_'
		}
	}
	return string(b)
}

// ParseExpr returns the tree of an expression.
func ParseExpr(text string) (*ast.Node, error) {
	statement, err := Parse("select (" + text + "\n)")
	if err != nil {
		return nil, err
	}
	targets := statement.GetSelectStmt().GetTargetList()
	if len(targets) != 1 {
		return nil, errors.New("the text is not one expression")
	}
	return targets[0].GetResTarget().GetVal(), nil
}

// Clone returns a deep copy of a tree.
func Clone[T Message](tree T) T { return proto.CloneOf(tree) }
