package syntax

import (
	"reflect"

	"github.com/sqlc-dev/oliphant/ast"
	"google.golang.org/protobuf/proto"
)

// Message is any part of a tree: an *ast.Node, or what one holds, such as an *ast.FuncCall.
type Message = proto.Message

// Walk calls visit for root and all nodes below it, but not below a node for which visit returns false. It visits an
// *ast.Node and then what that holds, so visit may replace the content. It goes by reflection, so it misses no field of
// any node. The caller has bounded the depth.
func Walk(root Message, visit func(Message) bool) {
	walkValue(reflect.ValueOf(root), visit)
}

func walkValue(v reflect.Value, visit func(Message) bool) {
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
		if node, ok := reflect.TypeAssert[Message](v); ok && !visit(node) {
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
