package copying

import (
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Load says how the rows of COPY FROM get to their shards.
type Load struct {
	Format Format
	// SQL is what each shard runs; empty: the client's statement.
	SQL string
	// Drawn are the columns that the statement leaves to a sequence. SQL has them first, and each row gets their values
	// from the sidecar, since a shard's own sequence would repeat those of the others.
	Drawn []pgcatalog.Column
	// Key is where the rows have the shard key. With KeyDrawn its Index counts in Drawn.
	Key      Column
	KeyDrawn bool
	// Nullable says that a shard would not refuse a NULL key by a constraint.
	Nullable bool
	// Filters says that the statement has WHERE, so that a shard may drop a row.
	Filters bool
}

// Load plans COPY FROM into a sharded table. all names the columns that the statement has if it lists none.
func (s *Statement) Load(table bind.Relation, all []string) (*Load, error) {
	format, err := s.Format()
	if err != nil {
		return nil, err
	}
	listed := s.Columns
	if listed == nil {
		listed = all
	}
	format.Fields = len(listed)
	l := &Load{Format: format, Filters: s.tree.WhereClause != nil, Key: Column{
		Index:     slices.Index(listed, table.Column),
		ForceNull: s.lists("force_null", table.Column), ForceNotNull: s.lists("force_not_null", table.Column),
	}}
	var drawn []string
	for _, c := range table.Columns {
		if c.Name == table.Column {
			l.Nullable = !c.NotNull
		}
		if s.Columns == nil || !c.UsesSequence || slices.Contains(listed, c.Name) {
			continue
		}
		if err := format.canDraw(c); err != nil {
			return nil, err
		}
		if c.Name == table.Column {
			l.Key, l.KeyDrawn = Column{Index: len(drawn)}, true
		}
		l.Drawn, drawn = append(l.Drawn, c), append(drawn, c.Name)
	}
	if l.Key.Index < 0 {
		return nil, refuse("Give that column a value in each row.", "it has no values for the shard key %s", table.Column)
	}
	if len(drawn) > 0 {
		l.SQL, err = s.withColumns(append(drawn, listed...))
	}
	return l, err
}

// CheckFilter refuses a WHERE whose functions may give another result on each shard than on one server.
func (s *Statement) CheckFilter(schema *bind.Schema, path []string) (err error) {
	syntax.Walk(s.tree.WhereClause, func(node syntax.Message) bool {
		if call, ok := node.(*ast.FuncCall); ok {
			qualifier, name := syntax.QualifiedName(call.Funcname)
			if f, known := schema.Function(path, qualifier, name); !known || f.Table != nil || f.Home != "" || f.Queries {
				err = refuse("Filter the rows in the application.", "its WHERE calls %s, which may use tables", name)
			}
		}
		return err == nil
	})
	return err
}

// canDraw says why Stream cannot put a sequence's values for a column into rows of this format.
func (f Format) canDraw(c pgcatalog.Column) error {
	const cure, numerals = "Give that column a value in each row.", "-0123456789"
	switch {
	case c.Sequence == 0:
		return refuse(cure, "the default of column %s computes with a sequence", c.Name)
	case f.Binary && integerSize(c.Type) == 0:
		return refuse(cure, "column %s takes its default from a sequence, but is no integer", c.Name)
	case f.Null != "" && strings.Trim(f.Null, numerals) == "",
		strings.ContainsAny(string([]byte{f.Delimiter, f.Quote}), numerals):
		return refuse(cure, "its options give a meaning to the digits of the ids for column %s", c.Name)
	case f.Header && !f.UTF8 && !isASCII(c.Name):
		return refuse(cure, "the name of column %s is not ASCII", c.Name)
	}
	return nil
}

// integerSize returns the size in bytes of bigint, smallint and integer, by their OIDs, and 0 for other types.
func integerSize(oid uint32) int {
	switch oid {
	case 20:
		return 8
	case 21:
		return 2
	case 23:
		return 4
	}
	return 0
}
