package bind

import (
	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// QualifiedName returns the name that the parser gives as a list.
func QualifiedName(list []*ast.Node) Name {
	schema, name := syntax.QualifiedName(list)
	return Name{schema, name}
}

// RelationName returns the name in a mention of a relation.
func RelationName(r *ast.RangeVar) Name {
	return Name{Schema: r.GetSchemaname(), Name: r.GetRelname()}
}

// String returns the name without quotes.
func (name Name) String() string {
	if name.Schema == "" {
		return name.Name
	}
	return name.Schema + "." + name.Name
}

// Names are what a statement names.
type Names struct {
	Relations []Name // every mention of a relation
	Written   []Name // the targets of its writes, the outermost first
	Functions []Name // distinct
	Body      string // code that is not parsed, and so is searched for names
}
