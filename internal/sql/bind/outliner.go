package bind

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// Outliner builds the outline of a parse tree.
type Outliner struct {
	text     *syntax.Scanned
	repeats  syntax.Repeats
	visible  map[string][]*withQuery // innermost last
	mentions map[*ast.RangeVar]*item
	sublinks map[*ast.SubLink]*query
}

// NewOutliner returns an Outliner for one statement. repeats are those of its tree.
func NewOutliner(text *syntax.Scanned, repeats syntax.Repeats) *Outliner {
	return &Outliner{
		text: text, repeats: repeats, visible: map[string][]*withQuery{},
		mentions: map[*ast.RangeVar]*item{}, sublinks: map[*ast.SubLink]*query{},
	}
}

// Outline returns the outline of SELECT, INSERT, UPDATE, DELETE or MERGE. The caller must then pass every mention of a
// relation in the tree to Mention.
func (o *Outliner) Outline(tree *ast.Node) *Outline {
	return &Outline{root: o.query(tree), size: len(o.text.Shape)}
}

// Mention appends the name in r to the relations of a statement, unless it is that of a WITH query. It tells the
// outline the index. o may be nil.
func (o *Outliner) Mention(relations []Name, r *ast.RangeVar) []Name {
	if o != nil && o.mentions[r] != nil {
		if o.mentions[r].with != nil {
			return relations
		}
		o.mentions[r].mention = len(relations)
	}
	return append(relations, RelationName(r))
}

func (o *Outliner) query(tree *ast.Node) *query {
	switch n := tree.GetNode().(type) {
	case *ast.Node_SelectStmt:
		return o.selection(n.SelectStmt)
	case *ast.Node_InsertStmt:
		return o.level(n.InsertStmt.WithClause, func(q *query) { o.insert(q, n.InsertStmt) })
	case *ast.Node_UpdateStmt:
		u := n.UpdateStmt
		return o.level(u.WithClause, func(q *query) {
			o.change(q, u.Relation, u.FromClause, u.WhereClause, u.ReturningClause)
			o.assign(q, u.TargetList)
		})
	case *ast.Node_DeleteStmt:
		d := n.DeleteStmt
		return o.level(d.WithClause, func(q *query) {
			o.change(q, d.Relation, d.UsingClause, d.WhereClause, d.ReturningClause)
		})
	case *ast.Node_MergeStmt:
		return o.level(n.MergeStmt.WithClause, func(q *query) { o.merge(q, n.MergeStmt) })
	}
	return &query{}
}

// level returns a query that fill completes while the names of its WITH clause are visible. Without RECURSIVE, a WITH
// query sees only those before it, and its own name means a table.
func (o *Outliner) level(with *ast.WithClause, fill func(*query)) *query {
	q := &query{}
	for _, n := range with.GetCtes() {
		cte := n.GetCommonTableExpr()
		w := &withQuery{name: cte.Ctename, columns: syntax.Names(cte.Aliascolnames)}
		q.with = append(q.with, w)
		if with.Recursive {
			o.visible[w.name] = append(o.visible[w.name], w)
		}
	}
	for i, w := range q.with {
		cte := with.Ctes[i].GetCommonTableExpr()
		w.query = o.query(cte.Ctequery)
		if cte.SearchClause != nil || cte.CycleClause != nil { // they add columns
			w.query = &query{subqueries: []*query{w.query}, outputs: []output{{expr: expr{kind: fieldsExpr}}}}
		}
		if !with.Recursive {
			o.visible[w.name] = append(o.visible[w.name], w)
		}
	}
	fill(q)
	for _, w := range q.with {
		o.visible[w.name] = o.visible[w.name][:len(o.visible[w.name])-1]
	}
	return q
}

func (o *Outliner) selection(s *ast.SelectStmt) *query {
	return o.level(s.WithClause, func(q *query) {
		if s.Larg != nil {
			q.arms = []*query{o.selection(s.Larg), o.selection(s.Rarg)}
		}
		q.from = o.items(s.FromClause)
		clauses := slices.Concat(s.TargetList, s.ValuesLists, s.DistinctClause, s.GroupClause, s.WindowClause,
			s.SortClause, []*ast.Node{s.HavingClause, s.LimitCount, s.LimitOffset})
		q.subqueries = append(o.subqueries(s.WhereClause), o.subqueries(clauses...)...)
		q.where, q.outputs = o.condition(s.WhereClause), o.outputs(s.TargetList)
		for _, row := range s.ValuesLists {
			q.rows = append(q.rows, o.exprs(row.GetList().GetItems()))
		}
		distinctOn := len(s.DistinctClause) > 0 && s.DistinctClause[0].GetNode() != nil
		q.closed = s.LimitCount != nil || s.LimitOffset != nil || len(s.LockingClause) > 0 || distinctOn ||
			len(q.rows) == 0 && spansGroups(clauses)
	})
}

// spansGroups reports whether clauses have a window or grouping sets.
func spansGroups(clauses []*ast.Node) (found bool) {
	for _, clause := range clauses {
		syntax.Walk(clause, func(node syntax.Message) bool {
			switch node.(type) {
			case *ast.WindowDef, *ast.GroupingSet:
				found = true
			case *ast.SelectStmt:
				return false
			}
			return !found
		})
	}
	return found
}

// subqueries outlines the subqueries in expressions, wherever they stand. It must precede other uses of these.
func (o *Outliner) subqueries(expressions ...*ast.Node) []*query {
	var found []*query
	for _, e := range expressions {
		syntax.Walk(e, func(node syntax.Message) bool {
			link, ok := node.(*ast.SubLink)
			if ok {
				o.sublinks[link] = o.query(link.Subselect)
				found = append(append(found, o.sublinks[link]), o.subqueries(link.Testexpr)...)
			}
			return !ok
		})
	}
	return found
}

func (o *Outliner) items(list []*ast.Node) []*item {
	return each.Map(list, o.item)
}

func (o *Outliner) item(tree *ast.Node) *item {
	switch n := tree.Node.(type) {
	case *ast.Node_RangeVar:
		it := o.relation(n.RangeVar)
		if with := o.visible[it.relation.Name]; len(with) > 0 && it.relation.Schema == "" {
			it.relation, it.with = Name{}, with[len(with)-1]
			it.with.uses++
		}
		return it
	case *ast.Node_RangeSubselect:
		s := n.RangeSubselect
		return aliased(&item{subquery: o.query(s.Subquery), lateral: s.Lateral}, s.Alias)
	case *ast.Node_JoinExpr:
		j := n.JoinExpr
		it := &item{subqueries: o.subqueries(j.Quals)}
		it.join = &join{
			left: o.item(j.Larg), right: o.item(j.Rarg), on: o.condition(j.Quals),
			keepsLeft:  j.Jointype == ast.JoinType_JOIN_LEFT || j.Jointype == ast.JoinType_JOIN_FULL,
			keepsRight: j.Jointype == ast.JoinType_JOIN_RIGHT || j.Jointype == ast.JoinType_JOIN_FULL,
			using:      syntax.Names(j.UsingClause), usingAlias: j.JoinUsingAlias.GetAliasname(), natural: j.IsNatural,
		}
		return aliased(it, j.Alias)
	}
	return aliased(&item{subqueries: o.subqueries(tree)}, tree.GetRangeFunction().GetAlias())
}

func (o *Outliner) relation(r *ast.RangeVar) *item {
	o.mentions[r] = aliased(&item{relation: RelationName(r), name: r.Relname}, r.Alias)
	return o.mentions[r]
}

func aliased(it *item, alias *ast.Alias) *item {
	if alias != nil {
		it.name, it.columns = alias.Aliasname, syntax.Names(alias.Colnames)
	}
	return it
}

func (o *Outliner) outputs(targets []*ast.Node) []output {
	outputs := make([]output, len(targets))
	for i, n := range targets {
		target := n.GetResTarget()
		out := output{name: target.Name, expr: o.expr(target.Val)}
		if out.name == "" && out.expr.kind == columnExpr {
			out.name = out.expr.column[len(out.expr.column)-1]
		}
		outputs[i] = out
	}
	return outputs
}

// target begins the outline of a statement that writes. A WITH query never hides its target.
func (o *Outliner) target(q *query, r *ast.RangeVar, returning *ast.ReturningClause) {
	q.closed, q.write = true, &write{target: o.relation(r)}
	q.subqueries = o.subqueries(returning.GetExprs()...)
	q.outputs = o.outputs(returning.GetExprs())
}

// change outlines what UPDATE and DELETE have in common.
func (o *Outliner) change(q *query, r *ast.RangeVar, from []*ast.Node, where *ast.Node, out *ast.ReturningClause) {
	o.target(q, r, out)
	q.from = append([]*item{q.write.target}, o.items(from)...)
	q.subqueries = append(q.subqueries, o.subqueries(where)...)
	q.where, q.write.currentOf = o.condition(where), where.GetCurrentOfExpr() != nil
}

func (o *Outliner) assign(q *query, targets []*ast.Node) {
	q.subqueries = append(q.subqueries, o.subqueries(targets...)...)
	for _, n := range targets {
		target := n.GetResTarget()
		value := target.Val
		if multi := value.GetMultiAssignRef(); multi != nil {
			if row := multi.Source.GetRowExpr().GetArgs(); len(row) == int(multi.Ncolumns) {
				value = row[multi.Colno-1]
			}
		}
		q.write.assignments = append(q.write.assignments, assignment{target.Name, o.expr(value)})
	}
}

func (o *Outliner) insert(q *query, s *ast.InsertStmt) {
	o.target(q, s.Relation, s.ReturningClause)
	in := insertion{columns: targetNames(s.Cols)}
	if s.SelectStmt != nil && s.Override != ast.OverridingKind_OVERRIDING_USER_VALUE {
		in.rows = o.query(s.SelectStmt)
	}
	q.write.insertions = []insertion{in}
	c := s.OnConflictClause
	if c == nil {
		return
	}
	q.write.conflict = &conflict{constraint: c.Infer.GetConname()}
	for _, element := range c.Infer.GetIndexElems() {
		q.write.conflict.columns = append(q.write.conflict.columns, element.GetIndexElem().GetName())
	}
	q.subqueries = append(q.subqueries, o.subqueries(c.WhereClause)...)
	o.assign(q, c.TargetList)
}

// merge outlines MERGE as the join that the server makes of it.
func (o *Outliner) merge(q *query, s *ast.MergeStmt) {
	o.target(q, s.Relation, s.ReturningClause)
	q.subqueries = append(q.subqueries, o.subqueries(s.JoinCondition)...)
	j := &join{left: o.item(s.SourceRelation), right: q.write.target, on: o.condition(s.JoinCondition)}
	q.write.merge = j
	for _, n := range s.MergeWhenClauses {
		when := n.GetMergeWhenClause()
		if when.MatchKind != ast.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_TARGET {
			j.keepsRight = j.keepsRight || when.MatchKind == ast.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_SOURCE
			q.subqueries = append(q.subqueries, o.subqueries(when.Condition)...)
			o.assign(q, when.TargetList)
			continue
		}
		j.keepsLeft = true
		if when.CommandType != ast.CmdType_CMD_INSERT {
			continue
		}
		in := insertion{columns: targetNames(when.TargetList)}
		if when.Override != ast.OverridingKind_OVERRIDING_USER_VALUE {
			in.rows = &query{subqueries: append(o.subqueries(when.Condition), o.subqueries(when.Values...)...)}
			in.rows.rows = [][]expr{o.exprs(when.Values)}
		}
		q.write.insertions = append(q.write.insertions, in)
	}
}

func targetNames(targets []*ast.Node) []string {
	return each.Map(targets, func(n *ast.Node) string { return n.GetResTarget().GetName() })
}
