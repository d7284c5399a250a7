package scatter

import (
	"cmp"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// bindFrom binds the items of a FROM clause, and returns their sources after those that are before them.
func (b *binder) bindFrom(items []*ast.Node, before []*source, outer *scope) []*source {
	for _, n := range items {
		before = slices.Concat(before, b.bindItem(n, before, outer))
	}
	return before
}

// bindItem returns the sources of one item, of which the last has all its columns. LATERAL sees those before it.
func (b *binder) bindItem(n *ast.Node, before []*source, outer *scope) []*source {
	if len(b.aliases) > maxRelations {
		b.unsupported("such a number of tables and subqueries")
	}
	if b.err != nil {
		return []*source{{}}
	}
	lateral := &scope{outer: outer, sources: before}
	switch item := n.Node.(type) {
	case *ast.Node_RangeVar:
		return []*source{b.bindRelation(n, outer)}
	case *ast.Node_RangeSubselect:
		if item.RangeSubselect.Lateral {
			outer = lateral
		}
		return []*source{b.bindSubquery(item.RangeSubselect, outer)}
	case *ast.Node_RangeFunction:
		return []*source{b.bindFunction(item.RangeFunction, lateral)}
	case *ast.Node_JoinExpr:
		return b.bindJoin(item.JoinExpr, before, outer)
	case *ast.Node_RangeTableSample:
		b.refuse("TABLESAMPLE is not supported in a statement that needs several shards", "Filter by random() instead.")
	default:
		b.unsupported("XMLTABLE or JSON_TABLE")
	}
	return []*source{{}}
}

func (b *binder) bindRelation(n *ast.Node, outer *scope) *source {
	r := n.GetRangeVar()
	if w := outer.withQuery(r); w != nil {
		return b.bindWithMention(n, w)
	}
	table, _ := b.in.Schema.Lookup(b.in.Path, r.Schemaname, r.Relname)
	// Even a view of reference tables may differ between shards, as by now() or LIMIT.
	switch viewsCopies := table.Placement == bind.PlacedReference && table.Kind == "v"; {
	case viewsCopies && table.SecurityBarrier:
		table.Placement = bind.PlacedHome
	case viewsCopies || table.Placement == bind.PlacedDependent:
		return b.bindView(n, table)
	}
	return b.bindTable(r, table)
}

func (b *binder) bindTable(r *ast.RangeVar, table bind.Relation) *source {
	s := &source{name: cmp.Or(r.Alias.GetAliasname(), r.Relname), schema: cmp.Or(table.Schema, r.Schemaname)}
	s.alias = b.newAlias(s.name)
	b.tables[s.alias] = table
	b.plan.Tables = append(b.plan.Tables, bind.Name{Schema: s.schema, Name: r.Relname}.String())
	b.plan.Volatile = b.plan.Volatile || table.RunsCode
	visible := syntax.Names(r.Alias.GetColnames())
	r.Alias = &ast.Alias{Aliasname: s.alias}
	if len(table.Columns) == 0 {
		s.open, s.columns, r.Alias.Colnames = []string{s.alias}, columnsOf(s.alias, visible), syntax.NameList(visible...)
	} else if !slices.Contains(b.plan.Relations, table.Relation) {
		b.plan.Relations = append(b.plan.Relations, table.Relation)
	}
	for i, c := range table.Columns {
		s.columns = append(s.columns, column{c.Name, columnRef(s.alias, c.Name)})
		if i < len(visible) {
			s.columns[i].name = visible[i]
		}
		if !c.Loose {
			b.types[columnID{s.alias, c.Name}] = c.Type
		}
	}
	return s
}

func columnsOf(alias string, names []string) []column {
	named := each.Filter(names, func(name string) bool { return name != "" })
	return each.Map(named, func(name string) column { return column{name, columnRef(alias, name)} })
}

// bindView puts the definition of a view in its place.
func (b *binder) bindView(n *ast.Node, view bind.Relation) *source {
	const cure = "Name the tables themselves."
	switch {
	case view.Kind != "v":
		b.refuse("the table "+view.Name+" reaches a sharded table by its rules, policies or children", cure)
	case view.SecurityBarrier:
		b.refuse("the view "+view.Name+" needs several shards, and is a security barrier", cure)
	}
	if b.err != nil {
		return &source{}
	}
	answer, ok := b.ask(Question{Kind: ViewQuestion, Schema: view.Schema, Name: view.Name})
	if !ok {
		return b.bindTable(n.GetRangeVar(), view)
	}
	b.plan.Tables = append(b.plan.Tables, view.Schema+"."+view.Name)
	q := b.parse(answer.Definition).GetSelectStmt()
	if q == nil {
		b.unsupported("the view " + view.Name)
		return &source{}
	}
	b.plan.Views = true
	names := each.Map(view.Columns, func(c pgcatalog.Column) string { return c.Name })
	aliased := n.GetRangeVar().Alias != nil
	b.countMentions(q)
	s := b.inline(n, q, names, nil)
	if !aliased {
		s.schema = view.Schema
	}
	for alias := range definedIn(q) {
		// The view's owner may see other rows than the client does.
		if table := b.tables[alias]; table.Relation != nil && table.RowSecurity {
			b.refuse("the view "+view.Name+" needs several shards, and its table "+table.Name+" has row security", cure)
		}
	}
	return s
}

// inline replaces the name of a view or a WITH query by its query, whose first columns have given names.
func (b *binder) inline(n *ast.Node, q *ast.SelectStmt, names []string, sc *scope) *source {
	if b.spare -= countNodes(q); b.spare < 0 {
		b.unsupported("such a size of views and WITH queries")
		return &source{}
	}
	r := n.GetRangeVar()
	alias := &ast.Alias{Aliasname: cmp.Or(r.Alias.GetAliasname(), r.Relname)}
	alias.Colnames = syntax.NameList(overlay(names, r.Alias.GetColnames())...)
	take(n, subselect(q, alias))
	return b.bindSubquery(n.GetRangeSubselect(), sc)
}

// overlay returns names of which the first are replaced by those of an alias.
func overlay(names []string, aliases []*ast.Node) []string {
	return append(syntax.Names(aliases), names[min(len(aliases), len(names)):]...)
}

func (b *binder) bindSubquery(r *ast.RangeSubselect, sc *scope) *source {
	q := r.Subquery.GetSelectStmt()
	s := &source{name: r.Alias.GetAliasname()}
	s.alias = b.newAlias(s.name)
	r.Alias = &ast.Alias{Aliasname: s.alias, Colnames: r.Alias.GetColnames()}
	b.nameColumns(s, r.Alias, b.bindSelect(q, sc))
	if values := outputs(q); !isSetOperation(q) && len(s.open) == 0 && len(values) == len(s.columns) {
		for i, c := range s.columns {
			id, _ := columnIDOf(c.value)
			b.types[id] = b.typeOf(values[i])
		}
	}
	return s
}

// nameColumns gives a source its columns, and lists them in its alias, each with a name of its own.
func (b *binder) nameColumns(s *source, alias *ast.Alias, names []string) {
	if slices.Contains(names, "") {
		// The alias may rename any of the columns after the unknown ones.
		if len(alias.Colnames) > slices.Index(names, "") {
			names = nil
		}
		s.open, s.columns = []string{s.alias}, columnsOf(s.alias, overlay(names, alias.Colnames))
		return
	}
	names = overlay(names, alias.Colnames)
	for i, name := range names {
		if slices.Index(names, name) < i {
			names[i] = "ringside_" + numbered(i)
		}
		s.columns = append(s.columns, column{name, columnRef(s.alias, names[i])})
	}
	alias.Colnames = syntax.NameList(names...)
}

// bindFunction binds a function in FROM. Its columns are known only if it lists them, and for a few built-in ones.
func (b *binder) bindFunction(r *ast.RangeFunction, sc *scope) *source {
	call := r.Functions[0].GetList().Items[0]
	s := &source{name: cmp.Or(r.Alias.GetAliasname(), columnName(call))}
	s.alias = b.newAlias(s.name)
	r.Alias = &ast.Alias{Aliasname: s.alias, Colnames: r.Alias.GetColnames()}
	b.bindExprs(list(r.Functions...), sc)

	var names []string
	switch name := b.builtInName(call.GetFuncCall()); {
	case len(r.Coldeflist) > 0:
		for _, d := range r.Coldeflist {
			names = append(names, d.GetColumnDef().Colname)
		}
		s.columns = columnsOf(s.alias, names)
		return s
	case r.IsRowsfrom:
		names = []string{""}
	case slices.Contains([]string{"json_each", "jsonb_each", "json_each_text", "jsonb_each_text"}, name):
		names = []string{"key", "value"}
	case name == "generate_series", name == "generate_subscripts", name == "regexp_split_to_table":
		names = []string{s.name}
	default:
		names, s.scalar = []string{""}, len(r.Alias.Colnames) == 0
	}
	if r.Ordinality {
		names = append(names, "ordinality")
	}
	b.nameColumns(s, r.Alias, names)
	return s
}

// bindJoin turns USING and NATURAL into ON, and drops the join's alias.
func (b *binder) bindJoin(j *ast.JoinExpr, before []*source, outer *scope) []*source {
	lefts := b.bindItem(j.Larg, before, outer)
	rights := b.bindItem(j.Rarg, slices.Concat(before, lefts), outer)
	left, right, sources := lefts[len(lefts)-1], rights[len(rights)-1], slices.Concat(lefts, rights)
	b.bindExprs(j.Quals, &scope{outer: outer, sources: sources})

	join := &source{open: slices.Concat(left.open, right.open)}
	if len(join.open) > 0 && (j.IsNatural || len(j.Alias.GetColnames()) > 0) {
		b.unknownColumns()
	}
	shared := syntax.Names(j.UsingClause)
	for _, c := range left.columns {
		if j.IsNatural && right.column(c.name) != nil {
			shared = append(shared, c.name)
		}
	}
	for _, name := range shared {
		l, r := b.columnOf(left, name), b.columnOf(right, name)
		j.Quals = and(j.Quals, expr("$1 = $2", l, r))
		join.columns = append(join.columns, column{name, b.merged(j.Jointype, l, r)})
	}
	if j.Quals == nil && j.Jointype != ast.JoinType_JOIN_INNER {
		j.Quals = truth()
	}
	if j.JoinUsingAlias != nil {
		sources = append(sources, &source{name: j.JoinUsingAlias.Aliasname, columns: slices.Clone(join.columns)})
	}
	for _, c := range slices.Concat(left.columns, right.columns) {
		if !slices.Contains(shared, c.name) {
			join.columns = append(join.columns, c)
		}
	}
	for _, s := range sources {
		s.joined, join.with = true, join.with || s.with
	}
	if j.Alias != nil {
		sources, join.name = nil, j.Alias.Aliasname
		for i, name := range syntax.Names(j.Alias.Colnames) {
			if i < len(join.columns) {
				join.columns[i].name = name
			}
		}
	}
	j.IsNatural, j.UsingClause, j.JoinUsingAlias, j.Alias = false, nil, nil, nil
	return append(sources, join)
}

// merged returns the column that USING makes of two. It has their common type, as coalesce does.
func (b *binder) merged(kind ast.JoinType, left, right *ast.Node) *ast.Node {
	same := b.typeOf(left) != 0 && b.typeOf(left) == b.typeOf(right)
	switch {
	case !same && kind == ast.JoinType_JOIN_RIGHT:
		return coalesce(right, left)
	case !same || kind == ast.JoinType_JOIN_FULL:
		return coalesce(left, right)
	case kind == ast.JoinType_JOIN_RIGHT:
		return right
	}
	return left
}
