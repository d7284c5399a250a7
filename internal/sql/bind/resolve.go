package bind

import (
	"slices"

	"ringside/internal/each"
)

// query resolves one level within the scope of the levels around it, and returns its columns.
func (p *prover) query(q *query, outer *scope) []column {
	if !p.spend(0) {
		return unknownColumns
	}
	for _, w := range q.with {
		p.results[w.query] = p.query(w.query, outer)
	}
	first := p.nextSource
	var columns []column
	switch {
	case q.write != nil:
		columns = p.write(q, outer)
	case q.arms != nil:
		columns = p.union(p.query(q.arms[0], outer), p.query(q.arms[1], outer))
		p.subqueries(q.subqueries, &scope{outer: outer, columns: unknownColumns})
	case q.rows != nil:
		columns = p.values(q, outer)
	default:
		columns = p.outputs(q.outputs, p.level(q, outer))
	}
	return p.reroute(columns, func(via sourceID) sourceID {
		if q.closed || via < first {
			return 0
		}
		return via
	})
}

// level resolves FROM and WHERE.
func (p *prover) level(q *query, outer *scope) *scope {
	first, in := p.nextSource, &scope{outer: outer}
	for _, it := range q.from {
		next := p.item(it, outer, in)
		in.sources, in.columns = append(in.sources, next.sources...), append(in.columns, next.columns...)
	}
	all := span{first, p.nextSource}
	p.subqueries(q.subqueries, in)
	p.addRule(rule{p.test(q.where, in), all}, p.outerJoins)
	return in
}

func (p *prover) subqueries(list []*query, in *scope) {
	for _, q := range list {
		p.results[q] = p.query(q, in)
	}
}

// item resolves an element of FROM. A lateral one sees the scope left, and any other only outer.
func (p *prover) item(it *item, outer, left *scope) *scope {
	columns := unknownColumns
	var table *relation
	switch {
	case it.join != nil:
		l := p.side(it.join.left, outer, left)
		r := p.side(it.join.right, outer, p.concat(outer, left, l.scope))
		joined := p.join(it.join, l, r, it.subqueries, outer)
		if it.name == "" {
			return joined
		}
		return named(source{name: it.name, columns: renamed(joined.columns, it.columns)})
	case it.subquery != nil && it.lateral:
		columns = p.query(it.subquery, left)
	case it.subquery != nil:
		columns = p.query(it.subquery, outer)
	case it.with != nil:
		if result, ok := p.results[it.with.query]; ok { // a recursive one may not be resolved yet
			columns = renamed(result, it.with.columns)
		}
		if it.with.uses > 1 {
			columns = p.reroute(columns, func(sourceID) sourceID { return 0 })
		}
	case it.relation.Name != "":
		table, columns = p.table(it)
	default:
		p.subqueries(it.subqueries, left)
	}
	if it.name != it.relation.Name {
		table = nil
	}
	return named(source{name: it.name, table: table, columns: renamed(p.newSource(columns), it.columns)})
}

// table returns the relation that an item names, if the schema has it, and its columns. It begins its access.
func (p *prover) table(it *item) (*relation, []column) {
	r := p.schema.relation(p.path, it.relation.Schema, it.relation.Name)
	if p.narrows {
		return r, p.columnAccesses(it, r)
	}
	if p.tables[it.mention] == nil {
		return r, unknownColumns
	}
	a := &access{relation: r}
	p.accesses[it.mention] = a
	if !p.spend(len(r.columns)) {
		return r, unknownColumns
	}
	columns := make([]column, len(r.columns))
	for i, name := range r.columns {
		columns[i].name = name
		if name == r.table.Column {
			columns[i].value = lineage{{access: a, via: p.nextSource}}
		}
	}
	return r, columns
}

// newSource gives columns the number of a new source, where a condition can reach into it.
func (p *prover) newSource(columns []column) []column {
	id := p.nextSource
	p.nextSource++
	return p.reroute(columns, func(via sourceID) sourceID {
		if via == 0 {
			return 0
		}
		return id
	})
}

// reroute returns a copy of columns in which each origin has a new via.
func (p *prover) reroute(columns []column, via func(sourceID) sourceID) []column {
	columns = slices.Clone(columns)
	for i := range columns {
		if !p.spend(len(columns[i].value)) {
			return unknownColumns
		}
		value := slices.Clone(columns[i].value)
		for j := range value {
			value[j].via = via(value[j].via)
		}
		columns[i].value = value
	}
	return columns
}

// side is a resolved side of a join.
type side struct {
	*scope
	span
}

func (p *prover) side(it *item, outer, left *scope) side {
	first := p.nextSource
	resolved := p.item(it, outer, left)
	return side{resolved, span{first, p.nextSource}}
}

// join adds the rules of a join, and returns what it makes visible. subqueries are those in ON.
func (p *prover) join(j *join, l, r side, subqueries []*query, outer *scope) *scope {
	joined := p.concat(outer, l.scope, r.scope)
	p.subqueries(subqueries, joined)
	on := p.test(j.on, joined)
	switch {
	case j.natural && (hasUnnamed(l.columns) || hasUnnamed(r.columns)):
		joined.columns = unknownColumns
	case j.natural || len(j.using) > 0:
		on = p.using(j, l.columns, r.columns, joined)
	}

	below := p.outerJoins
	for _, s := range []struct {
		kept       bool
		own, other span
	}{{j.keepsLeft, l.span, r.span}, {j.keepsRight, r.span, l.span}} {
		if s.kept {
			p.outerJoins = append(p.outerJoins, &outerJoin{nullable: s.other, rule: rule{on, s.own}})
		} else {
			p.addRule(rule{on, s.own}, below)
		}
	}
	return joined
}

// using returns the test of USING or NATURAL, and merges the columns that it names in joined.
func (p *prover) using(j *join, left, right []column, joined *scope) *test {
	using := j.using
	if j.natural && p.spend(len(left)*len(right)) {
		for _, c := range left {
			if _, found := find(right, c.name); found {
				using = append(using, c.name)
			}
		}
	}
	if !p.spend(len(using) * len(joined.columns)) {
		return nil
	}
	var merged []column
	var tests []*test
	for _, name := range using {
		l, _ := find(left, name)
		r, _ := find(right, name)
		tests = append(tests, equal(l, r), equal(r, l))
		value := p.either(l, r)
		switch {
		case value == nil, j.keepsLeft && j.keepsRight:
		case j.keepsRight:
			value = r
		default:
			value = l
		}
		merged = append(merged, column{name: name, value: value})
	}
	if j.usingAlias != "" {
		joined.sources = append(joined.sources, source{name: j.usingAlias, columns: slices.Clone(merged)})
	}
	rest := slices.DeleteFunc(joined.columns, func(c column) bool { return slices.Contains(using, c.name) })
	joined.columns = append(merged, rest...)
	return allTests(tests)
}

func (p *prover) outputs(outputs []output, in *scope) []column {
	var columns []column
	for _, out := range outputs {
		more := unknownColumns
		switch e := out.expr; {
		case e.kind == starExpr && len(e.column) == 0:
			more = in.columns
		case e.kind == starExpr:
			more = p.columnsOf(e.column, in)
		case e.kind != fieldsExpr:
			more = []column{{name: out.name, value: p.expr(e, in)}}
		}
		if !p.spend(len(more)) {
			return unknownColumns
		}
		columns = append(columns, more...)
	}
	return columns
}

func (p *prover) values(q *query, outer *scope) []column {
	p.subqueries(q.subqueries, &scope{outer: outer, columns: unknownColumns})
	var columns []column
	for i, first := range q.rows[0] {
		if first.kind == fieldsExpr {
			return append(columns, unknownColumns...)
		}
		var value lineage
		for _, row := range q.rows {
			more := p.expr(exprAt(row, i), outer)
			if len(more) == 0 || len(value) > 0 && !p.compatible(value[0], more) {
				value = nil
				break
			}
			value = append(value, more...)
		}
		columns = append(columns, column{name: valuesColumnName(i), value: value})
	}
	return columns
}

// union returns the columns of a set operation. A condition on them reaches into both arms.
func (p *prover) union(left, right []column) []column {
	var columns []column
	aligned := true
	for i, c := range left {
		aligned = aligned && !c.gap && i < len(right) && !right[i].gap
		if aligned {
			c.value = p.either(c.value, right[i].value)
		} else {
			c.value = nil
		}
		columns = append(columns, c)
	}
	return columns
}

// either returns the lineage of a column that has values of a and of b, in a type that the server finds for both.
func (p *prover) either(a, b lineage) lineage {
	if len(a) == 0 || len(b) == 0 || !p.spend(len(a)) || !p.compatible(a[0], b) {
		return nil
	}
	return slices.Concat(a, b)
}

// compatible reports whether a common type keeps the text of a and of all of b: if all are keys of one family of types,
// or none is a key.
func (p *prover) compatible(a origin, b lineage) bool {
	return p.spend(len(b)) && !slices.ContainsFunc(b, func(o origin) bool {
		if a.access == nil || o.access == nil {
			return a.access != o.access
		}
		return !a.keyType().joins(o.keyType())
	})
}

func (p *prover) expr(e expr, in *scope) lineage {
	switch e.kind {
	case operandExpr, arrayExpr:
		return lineage{{operand: e.operand, array: e.kind == arrayExpr}}
	case nullExpr:
		if p.narrows {
			return nil // transform_null_equals makes "= NULL" a test for NULL, which has no token
		}
		return lineage{{}}
	case columnExpr:
		return p.cast(p.lookup(e.column, in), e.cast)
	case subqueryExpr:
		// No condition reaches into it: without some of its rows, it might not fail for having several.
		first := p.reroute(columnAt(p.results[e.subquery], 0), func(sourceID) sourceID { return 0 })
		return first[0].value
	}
	return nil
}

func (p *prover) cast(value lineage, to columnCast) lineage {
	if !p.spend(len(value)) {
		return nil
	}
	if to == noCast {
		return value
	}
	value = slices.Clone(value)
	for i, o := range value {
		if o.access == nil || !o.keyType().joins(o.keyType()) || to == toBigint && !o.keyType().isInteger() {
			return nil
		}
		value[i].asText = to == toText
	}
	return value
}

// test resolves a condition.
func (p *prover) test(c *condition, in *scope) *test {
	switch {
	case c == nil:
		return nil
	case c.all != nil:
		return allTests(p.tests(c.all, in))
	case c.any != nil:
		if branches := p.tests(c.any, in); !slices.Contains(branches, nil) {
			return &test{any: branches}
		}
		return nil
	case c.subquery != nil:
		return p.membership(c, in)
	}
	left := p.expr(c.left, in)
	var right lineage
	for _, e := range c.right {
		value := p.expr(e, in)
		if len(value) == 0 {
			return nil
		}
		right = append(right, value...)
	}
	if len(c.right) == 1 {
		p.noteParamUse(left, right)
		p.noteParamUse(right, left)
		return allTests([]*test{equal(left, right), equal(right, left)})
	}
	return equal(left, right)
}

func (p *prover) tests(conditions []*condition, in *scope) []*test {
	return each.Map(conditions, func(c *condition) *test { return p.test(c, in) })
}

// membership resolves row IN (subquery). Rows of the subquery that equal no row outside can only decide between false
// and NULL, which mean the same in a condition without negation. So it discards them, wherever it stands.
func (p *prover) membership(c *condition, in *scope) *test {
	own := span{p.nextSource, p.nextSource + 1}
	columns := p.newSource(p.results[c.subquery])
	var tests []*test
	for i, e := range c.row {
		if i >= len(columns) || columns[i].gap {
			break
		}
		outside, inside := p.expr(e, in), columns[i].value
		tests = append(tests, equal(outside, inside))
		p.addRule(rule{equal(inside, outside), own}, nil)
	}
	return allTests(tests)
}

func equal(left, right lineage) *test {
	if len(left) == 0 || len(right) == 0 {
		return nil
	}
	return &test{left: left, right: right}
}

func allTests(parts []*test) *test {
	if parts = slices.DeleteFunc(parts, func(t *test) bool { return t == nil }); len(parts) == 0 {
		return nil
	}
	return &test{all: parts}
}
