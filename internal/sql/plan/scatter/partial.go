package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// partial collects the columns of a Part. Its methods return references to them, for the home shard.
type partial struct {
	alias   string
	columns []*ast.Node
	// These are indexes of columns. The others are aggregates.
	keys     []int
	distinct []int // the arguments of DISTINCT aggregates that are no keys
}

func (o *partial) column(value *ast.Node) *ast.Node {
	return columnRef(o.alias, numbered(intern(&o.columns, value)))
}

func (o *partial) key(value *ast.Node) *ast.Node {
	if at := intern(&o.columns, value); !slices.Contains(o.keys, at) {
		o.keys = append(o.keys, at)
	}
	return o.column(value)
}

// distinctValue must be called after all calls of key.
func (o *partial) distinctValue(value *ast.Node) *ast.Node {
	if at := intern(&o.columns, value); !slices.Contains(o.keys, at) && !slices.Contains(o.distinct, at) {
		o.distinct = append(o.distinct, at)
	}
	return o.column(value)
}

// grouped returns the Part as a query that groups by the keys and the distinct values.
func (o *partial) grouped(items, conditions []*ast.Node) *ast.SelectStmt {
	if len(o.distinct) > 1 {
		items = append(slices.Clip(items), o.inPasses())
	}
	q := newSelect(o.columns, items, conditions)
	for _, at := range slices.Concat(o.keys, o.distinct) {
		q.GroupClause = append(q.GroupClause, integer(at+1))
	}
	return q
}

// inPasses returns an item of FROM that repeats each row once for each distinct value. In one pass the other values
// are NULL, so the number of groups is the sum of the numbers of values, and not their product. The aggregates take
// the first pass alone.
func (o *partial) inPasses() *ast.Node {
	passes := &ast.SelectStmt{Op: ast.SetOperation_SETOP_NONE}
	for i := range o.distinct {
		passes.ValuesLists = append(passes.ValuesLists, &ast.Node{Node: &ast.Node_List{List: list(integer(i))}})
	}
	isPass := func(i int) *ast.Node { return expr("$1 = $2", columnRef(o.alias, "pass"), integer(i)) }
	for at, value := range o.columns {
		if i := slices.Index(o.distinct, at); i >= 0 {
			o.columns[at] = expr("case when $1 then $2 end", isPass(i), value)
		} else if !slices.Contains(o.keys, at) {
			value.GetFuncCall().AggFilter = and(isPass(0), value.GetFuncCall().AggFilter)
		}
	}
	return subselect(passes, &ast.Alias{Aliasname: o.alias, Colnames: syntax.NameList("pass")})
}
