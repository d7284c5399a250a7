package syntax

import (
	"strings"

	"github.com/sqlc-dev/oliphant/ast"
)

// Names returns the strings of a list such as a qualified name. What is no string, such as *, is empty.
func Names(list []*ast.Node) []string {
	out := make([]string, len(list))
	for i, n := range list {
		out[i] = n.GetString_().GetSval()
	}
	return out
}

// NameList is the inverse of Names.
func NameList(names ...string) []*ast.Node {
	out := make([]*ast.Node, len(names))
	for i, name := range names {
		out[i] = &ast.Node{Node: &ast.Node_String_{String_: &ast.String{Sval: name}}}
	}
	return out
}

// QualifiedName returns the last two parts of a name. A third part can only be the current database.
func QualifiedName(list []*ast.Node) (schema, name string) {
	switch parts := Names(list); len(parts) {
	case 0:
		return "", ""
	case 1:
		return "", parts[0]
	default:
		return parts[len(parts)-2], parts[len(parts)-1]
	}
}

// Quote returns a name as SQL, with its parts in double quotes and joined by dots.
func Quote(parts ...string) string {
	quoted := make([]string, len(parts))
	for i, part := range parts {
		quoted[i] = `"` + strings.ReplaceAll(part, `"`, `""`) + `"`
	}
	return strings.Join(quoted, ".")
}

// Option returns the option of a statement that has a name, or nil.
func Option(options []*ast.Node, name string) *ast.DefElem {
	for _, o := range options {
		if o.GetDefElem().GetDefname() == name {
			return o.GetDefElem()
		}
	}
	return nil
}

// LowerASCII folds a name to lower case as the server does.
func LowerASCII(s string) string {
	b := []byte(s)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] = c + 'a' - 'A'
		}
	}
	return string(b)
}
