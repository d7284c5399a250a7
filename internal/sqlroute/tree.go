package sqlroute

import (
	"errors"
	"fmt"
	"reflect"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"
	"github.com/sqlc-dev/oliphant/parser"
	"google.golang.org/protobuf/proto"
)

// parse returns the tree of a text that has one statement.
func parse(text string) (statement *ast.Node, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			statement, err = nil, fmt.Errorf("the parser failed: %v", cause)
		}
	}()
	tree, err := parser.ParseToTree(asUTF8(text))
	if err != nil {
		return nil, err
	}
	if len(tree.Stmts) != 1 {
		return nil, errors.New("the text is not one statement")
	}
	return tree.Stmts[0].Stmt, nil
}

// asUTF8 makes a text in another client encoding fit for the parser, with every position kept.
func asUTF8(text string) string {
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

// walk calls visit for root and all nodes below it, but not below a node for which visit returns false. It goes by
// reflection, so it misses no field of any node. The Scanner has bounded the depth.
func walk(root proto.Message, visit func(proto.Message) bool) {
	walkValue(reflect.ValueOf(root), visit)
}

func walkValue(v reflect.Value, visit func(proto.Message) bool) {
	switch v.Kind() {
	case reflect.Interface:
		walkValue(v.Elem(), visit)
	case reflect.Slice:
		for i := range v.Len() {
			walkValue(v.Index(i), visit)
		}
	case reflect.Pointer:
		if v.IsNil() {
			return
		}
		// The columns of SET (a, b) = ... share one source, which must not be walked for each of them.
		if shared, ok := reflect.TypeAssert[*ast.MultiAssignRef](v); ok && shared.Colno > 1 {
			return
		}
		if node, ok := reflect.TypeAssert[proto.Message](v); ok && !visit(node) {
			return
		}
		v = v.Elem()
		for i := range v.NumField() {
			if field := v.Field(i); field.CanInterface() {
				walkValue(field, visit)
			}
		}
	}
}

// names returns the strings of a list such as a qualified name. What is no string, such as *, is empty.
func names(list []*ast.Node) []string {
	out := make([]string, len(list))
	for i, n := range list {
		out[i] = n.GetString_().GetSval()
	}
	return out
}

// qualifiedName returns the last two parts of a name. A third part can only be the current database.
func qualifiedName(list []*ast.Node) objectName {
	switch parts := names(list); len(parts) {
	case 0:
		return objectName{}
	case 1:
		return objectName{name: parts[0]}
	default:
		return objectName{schema: parts[len(parts)-2], name: parts[len(parts)-1]}
	}
}

func relationName(r *ast.RangeVar) objectName {
	return objectName{schema: r.GetSchemaname(), name: r.GetRelname()}
}

func isTemporary(r *ast.RangeVar) bool {
	return r.GetRelpersistence() == "t" || isTemporarySchema(r.GetSchemaname())
}

// option returns the option of a statement that has a name, or nil.
func option(options []*ast.Node, name string) *ast.DefElem {
	for _, o := range options {
		if o.GetDefElem().GetDefname() == name {
			return o.GetDefElem()
		}
	}
	return nil
}
