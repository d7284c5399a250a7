package scatter

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// withQuery is a query of a WITH clause. Either each mention is replaced by a copy of it, or it is kept: then it is
// evaluated once, and only the home shard can use it.
type withQuery struct {
	columns []string // as bindSelect returns them

	query *ast.SelectStmt // as the client wrote it; nil if it is kept
	scope *scope          // in which it was written
	name  string          // if it is kept: its name in the normal form, which hides no table of a view
}

func (sc *scope) withQuery(r *ast.RangeVar) *withQuery {
	for ; sc != nil && r.Schemaname == ""; sc = sc.outer {
		if w := sc.with[r.Relname]; w != nil {
			return w
		}
	}
	return nil
}

// countMentions notes how often a text that is not yet bound names each relation without a schema.
func (b *binder) countMentions(root syntax.Message) {
	for _, name := range unqualifiedNames(root) {
		b.mentions[name]++
	}
}

// bindWith returns the scope after a WITH clause, and leaves only the queries that are kept in the clause.
func (b *binder) bindWith(clause **ast.WithClause, sc *scope) *scope {
	with := *clause
	if with == nil {
		return sc
	}
	for _, n := range with.Ctes {
		switch c := n.GetCommonTableExpr(); {
		case c.Ctequery.GetSelectStmt() == nil:
			b.refuse("a WITH query that writes is not supported in a statement that needs several shards",
				"Use several statements in a transaction.")
			return sc
		case c.SearchClause != nil || c.CycleClause != nil:
			b.unsupported("SEARCH or CYCLE")
		}
	}
	if with.Recursive {
		return b.bindRecursive(with, sc)
	}
	var kept []*ast.Node
	for _, n := range with.Ctes {
		c := n.GetCommonTableExpr()
		name, q := c.Ctename, c.Ctequery.GetSelectStmt()
		w := &withQuery{query: syntax.Clone(q), scope: sc}
		taken := len(b.aliases)
		w.columns = withColumns(c, b.bindSelect(q, sc))
		// Two copies of a query that picks among equal rows, or any copy of a volatile one, could give other rows.
		if t := b.traitsOf(q); t&volatile != 0 || t&picks != 0 && b.mentions[name] > 1 {
			w.query, w.name = nil, b.newAlias("ringside_with_"+strconv.Itoa(taken))
			c.Ctename, kept = w.name, append(kept, n)
		} else {
			w.columns = syntax.Names(c.Aliascolnames)
		}
		sc = &scope{outer: sc, with: map[string]*withQuery{name: w}}
	}
	if with.Ctes = kept; len(kept) == 0 {
		*clause = nil
	}
	return sc
}

// withColumns returns the names of a WITH query's columns, given those of its SELECT.
func withColumns(c *ast.CommonTableExpr, names []string) []string {
	if slices.Contains(names, "") {
		return append(syntax.Names(c.Aliascolnames), "")
	}
	return overlay(names, c.Aliascolnames)
}

// bindRecursive keeps all queries of a clause in which they may use themselves and each other.
func (b *binder) bindRecursive(with *ast.WithClause, outer *scope) *scope {
	sc := &scope{outer: outer, with: map[string]*withQuery{}}
	var queries []*withQuery
	for _, n := range with.Ctes {
		c := n.GetCommonTableExpr()
		w := &withQuery{name: b.newAlias("ringside_with_" + strconv.Itoa(len(b.aliases)))}
		w.columns = withColumns(c, []string{""})
		sc.with[c.Ctename], c.Ctename, queries = w, w.name, append(queries, w)
	}
	for i, n := range with.Ctes {
		c := n.GetCommonTableExpr()
		q := c.Ctequery.GetSelectStmt()
		if isSetOperation(q) && q.WithClause == nil {
			queries[i].columns = withColumns(c, b.bindSelect(syntax.Clone(q.Larg), sc))
		}
		queries[i].columns = withColumns(c, b.bindSelect(q, sc))
	}
	return sc
}

func (b *binder) bindWithMention(n *ast.Node, w *withQuery) *source {
	if w.query != nil {
		s := b.inline(n, syntax.Clone(w.query), w.columns, w.scope)
		s.with = true
		return s
	}
	r := n.GetRangeVar()
	s := &source{name: cmp.Or(r.Alias.GetAliasname(), r.Relname), with: true}
	s.alias = b.newAlias(s.name)
	r.Relname, r.Alias = w.name, &ast.Alias{Aliasname: s.alias, Colnames: r.Alias.GetColnames()}
	b.nameColumns(s, r.Alias, w.columns)
	return s
}
