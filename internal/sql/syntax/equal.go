package syntax

import (
	"reflect"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"
)

// Equal reports whether two trees are the same but for their positions in a text. An enum that is zero in a, which the
// parser never leaves, matches any value in b.
func Equal(a, b Message) bool { return equalValues(reflect.ValueOf(a), reflect.ValueOf(b)) }

func equalValues(a, b reflect.Value) bool {
	switch a.Kind() {
	case reflect.Interface, reflect.Pointer:
		if a.IsNil() || b.IsNil() {
			return isAbsent(a) && isAbsent(b)
		}
		if a.Elem().Type() != b.Elem().Type() {
			return false
		}
		switch x := a.Interface().(type) {
		case *ast.BoolExpr:
			y := b.Interface().(*ast.BoolExpr)
			return x.Boolop == y.Boolop && equalValues(reflect.ValueOf(operandsOf(x)), reflect.ValueOf(operandsOf(y)))
		case *ast.MultiAssignRef:
			if x.Colno > 1 {
				return x.Colno == b.Interface().(*ast.MultiAssignRef).Colno // the first column has the source
			}
		}
		return equalValues(a.Elem(), b.Elem())
	case reflect.Slice:
		if a.Len() != b.Len() {
			return false
		}
		for i := range a.Len() {
			if !equalValues(a.Index(i), b.Index(i)) {
				return false
			}
		}
		return true
	case reflect.Struct:
		for i := range a.NumField() {
			if x := a.Field(i); x.CanInterface() && !equalValues(x, b.Field(i)) && !isPosition(a.Type().Field(i).Name) {
				return false
			}
		}
		return true
	case reflect.Int32:
		if isEnum := a.Type() != reflect.TypeFor[int32](); isEnum && a.IsZero() {
			return true
		}
	}
	return a.Equal(b)
}

// isAbsent reports whether a value is nil, or the empty node that Clone makes of nil in a list.
func isAbsent(v reflect.Value) bool {
	n, isNode := reflect.TypeAssert[*ast.Node](v)
	return v.IsNil() || isNode && n.Node == nil
}

func isPosition(field string) bool {
	return strings.HasSuffix(field, "Location") || strings.HasSuffix(field, "ListStart") ||
		strings.HasSuffix(field, "ListEnd")
}

// operandsOf reads (a and b) and c as the parser does: as one list.
func operandsOf(e *ast.BoolExpr) []*ast.Node {
	if len(e.Args) > 1 {
		if first := e.Args[0].GetBoolExpr(); first.GetBoolop() == e.Boolop {
			return slices.Concat(operandsOf(first), e.Args[1:])
		}
	}
	return e.Args
}
