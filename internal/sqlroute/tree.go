package sqlroute

import (
	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sqltree"
)

func qualifiedName(list []*ast.Node) objectName {
	schema, name := sqltree.QualifiedName(list)
	return objectName{schema, name}
}

func relationName(r *ast.RangeVar) objectName {
	return objectName{schema: r.GetSchemaname(), name: r.GetRelname()}
}

func isTemporary(r *ast.RangeVar) bool {
	return r.GetRelpersistence() == "t" || isTemporarySchema(r.GetSchemaname())
}
