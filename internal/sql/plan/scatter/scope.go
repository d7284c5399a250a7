package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// scope has the names that one level of a statement defines.
type scope struct {
	outer   *scope
	sources []*source
	with    map[string]*withQuery
}

// source is a table, subquery, function or join, as the client's names see it.
type source struct {
	name   string // empty for a join without an alias
	schema string // of a table without an alias
	alias  string // in the normal form; empty for a join
	// columns are those that are known. open has the aliases of the relations in it that may have others.
	columns []column
	open    []string
	// joined says that only qualified names reach it, because a join offers its columns.
	joined bool
	// scalar says that it is a function whose name may be that of its only column.
	scalar bool
	with   bool // it is a WITH query
}

// column is a name and the expression in normal form that it stands for.
type column struct {
	name  string
	value *ast.Node
}

func (s *source) column(name string) *ast.Node {
	for _, c := range s.columns {
		if c.name == name {
			return syntax.Clone(c.value)
		}
	}
	return nil
}

// source returns what a qualifier stands for, or nil.
func (sc *scope) source(qualifier []*ast.Node) *source {
	schema, name := syntax.QualifiedName(qualifier)
	for ; sc != nil; sc = sc.outer {
		for _, s := range sc.sources {
			if s.name == name && (schema == "" || s.schema == schema) {
				return s
			}
		}
	}
	return nil
}

// column returns what an unqualified name stands for on this level, or nil and the relations that may yet have it.
func (sc *scope) column(name string) (value *ast.Node, open []string) {
	for _, s := range sc.sources {
		if s.joined {
			continue
		}
		if value := s.column(name); value != nil {
			return value, nil
		}
		open = append(open, s.open...)
	}
	for _, s := range sc.sources {
		if s.scalar && s.name == name {
			return columnRef(s.alias), nil
		}
	}
	return nil, open
}

// resolve returns the normal form of a reference to a column or to a whole row.
func (b *binder) resolve(ref *ast.Node, sc *scope) *ast.Node {
	fields := ref.GetColumnRef().Fields
	qualifier, name := fields[:len(fields)-1], fields[len(fields)-1].GetString_().GetSval()
	if len(qualifier) == 0 {
		return b.resolveName(name, sc)
	}
	s := sc.source(qualifier)
	switch {
	case s == nil:
		return b.unresolved(name)
	case isStar(ref):
		return b.wholeRow(s)
	}
	return b.columnOf(s, name)
}

func (b *binder) resolveName(name string, sc *scope) *ast.Node {
	var open []string
	var tables []*source
	for level := sc; level != nil; level = level.outer {
		value, more := level.column(name)
		if value != nil && len(open) > 0 {
			return b.unresolved(name)
		} else if value != nil {
			return value
		}
		open = append(open, more...)
		for _, s := range level.sources {
			if _, isTable := b.tables[s.alias]; isTable {
				tables = append(tables, s)
			}
		}
	}
	switch s := sc.source(syntax.NameList(name)); {
	case s != nil:
		return b.wholeRow(s)
	case len(open) == 1 && !isSystemColumn(name):
		return columnRef(open[0], name)
	case len(open) == 0 && len(tables) == 1:
		return b.columnOf(tables[0], name)
	}
	return b.unresolved(name)
}

// columnOf returns a column that the server has found in a source, although the catalog may not have told of it.
func (b *binder) columnOf(s *source, name string) *ast.Node {
	if value := s.column(name); value != nil {
		return value
	}
	table, isTable := b.tables[s.alias]
	f, _ := b.in.Schema.Function(b.in.Path, "", name)
	switch {
	case slices.ContainsFunc(f.Overloads, isUsers):
		b.refuse("cannot tell whether "+syntax.Quote(s.name, name)+" is a column or a call of a function",
			"Write a call as function(row), and list the columns of a function in its alias.")
	case isTable && isSystemColumn(name) && table.Placement != bind.PlacedHome &&
		(name != "xmin" || table.Placement != bind.PlacedSharded):
		b.unsupported("the system column " + name)
	case scalarColumn(s, name):
		return columnRef(s.alias)
	case isTable:
		return columnRef(s.alias, name)
	case len(s.open) == 1:
		return columnRef(s.open[0], name)
	}
	return b.unresolved(name)
}

// scalarColumn reports whether a name is that which a function's column had before the function got another alias.
func scalarColumn(s *source, name string) bool { return s.scalar && s.name == name && s.alias != name }

func isSystemColumn(name string) bool {
	return slices.Contains([]string{"ctid", "tableoid", "xmin", "xmax", "cmin", "cmax"}, name)
}

// wholeRow returns the row of a source as one value. In coalesce, alias.* is not expanded even in a select list, and
// unlike the bare alias it cannot be taken for a column.
func (b *binder) wholeRow(s *source) *ast.Node {
	renamed := slices.ContainsFunc(s.columns, func(c column) bool {
		id, _ := columnIDOf(c.value)
		return id.name != c.name
	})
	if s.alias == "" || renamed {
		b.unsupported("the whole row of " + syntax.Quote(s.name) + ", which is a join or has renamed or repeated columns,")
	}
	return coalesce(star(s.alias))
}

func (b *binder) unresolved(name string) *ast.Node {
	b.refuse("the statement needs several shards, and the relation of the column "+syntax.Quote(name)+" is not known",
		"Qualify the column with the name of its table.")
	return integer(0)
}

// expand returns the columns that * or name.* stands for. One without a name is alias.* of an open relation.
func (b *binder) expand(ref *ast.ColumnRef, sc *scope) []column {
	sources := slices.DeleteFunc(slices.Clone(sc.sources), func(s *source) bool { return s.joined })
	if len(ref.Fields) > 1 {
		sources = []*source{sc.source(ref.Fields[:len(ref.Fields)-1])}
	}
	var columns []column
	for _, s := range sources {
		switch {
		case s == nil || len(s.open) > 0 && s.alias == "":
			b.unknownColumns()
		case len(s.open) > 0:
			columns = append(columns, column{value: star(s.alias)})
		default:
			for _, c := range s.columns {
				columns = append(columns, column{c.name, syntax.Clone(c.value)})
			}
		}
	}
	return columns
}

func (b *binder) unknownColumns() {
	b.refuse("the statement needs several shards, and the columns that * stands for are not known", "List the columns.")
}

// columnID names a column of a statement in normal form.
type columnID struct{ alias, name string }

func columnIDOf(n *ast.Node) (columnID, bool) {
	fields := syntax.Names(n.GetColumnRef().GetFields())
	if len(fields) != 2 || fields[1] == "" {
		return columnID{}, false
	}
	return columnID{fields[0], fields[1]}, true
}

// aliasOf returns the relation of a reference to a column or a whole row in normal form, or nothing for other nodes.
func aliasOf(n *ast.Node) string {
	if isWholeRow(n) {
		n = n.GetCoalesceExpr().Args[0]
	}
	if ref := n.GetColumnRef(); ref != nil {
		return ref.Fields[0].GetString_().GetSval()
	}
	return ""
}

func isWholeRow(n *ast.Node) bool {
	args := n.GetCoalesceExpr().GetArgs()
	return len(args) == 1 && args[0].GetColumnRef() != nil && isStar(args[0])
}

// aliasSet is a set of relations of a statement in normal form.
type aliasSet map[string]bool

// definedIn returns the relations in the FROM clauses of a tree.
func definedIn(root syntax.Message) aliasSet {
	defined := aliasSet{}
	syntax.Walk(root, func(m syntax.Message) bool {
		if a, ok := m.(*ast.Alias); ok {
			defined[a.Aliasname] = true
		}
		return true
	})
	return defined
}

// usedBy returns the relations that a tree refers to, but does not define.
func usedBy(root syntax.Message) aliasSet {
	used, defined := aliasSet{}, definedIn(root)
	walk(root, func(n *ast.Node) bool {
		if alias := aliasOf(n); alias != "" && !defined[alias] {
			used[alias] = true
		}
		return true
	})
	return used
}

func isCorrelated(root syntax.Message) bool { return len(usedBy(root)) > 0 }

// within returns how many of the relations are also in another set.
func (s aliasSet) within(other aliasSet) (n int) {
	for alias := range s {
		if other[alias] {
			n++
		}
	}
	return n
}

// cover reports whether a tree refers to no other relations but these and its own.
func (s aliasSet) cover(root syntax.Message) bool {
	used := usedBy(root)
	return used.within(s) == len(used)
}
