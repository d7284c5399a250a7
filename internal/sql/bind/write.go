package bind

import (
	"cmp"
	"slices"

	"ringside/internal/pgcatalog"
)

// write resolves INSERT, UPDATE, DELETE or MERGE, and returns the columns of RETURNING.
func (p *prover) write(q *query, outer *scope) []column {
	w := q.write
	var in *scope
	switch {
	case w.merge != nil:
		source := p.side(w.merge.left, outer, &scope{outer: outer})
		target := p.side(w.target, outer, nil)
		in = p.join(w.merge, source, target, q.subqueries, outer)
		p.insertions(w, p.concat(outer, source.scope, &scope{}))
	case w.insertions != nil:
		in = p.item(w.target, outer, nil)
		in.outer = outer
		p.insertions(w, outer)
		if w.conflict != nil {
			// A conflict is only accepted between rows of one key, so the new row's key is the old row's.
			in.sources = append(in.sources, source{name: "excluded", columns: in.columns})
		}
		p.subqueries(q.subqueries, in)
	default:
		in = p.level(q, outer)
	}

	if a := p.accesses[w.target.mention]; a != nil {
		// New rows have the keys that are stored. The row of a cursor is on the shard that the cursor is on.
		a.confined = w.merge == nil && w.insertions != nil || w.currentOf
		if w.conflict != nil && !w.conflict.withinKey(a.relation) {
			p.fail(foreignConflict, a.table)
		}
		p.assignments(w, a, in)
	}
	return p.outputs(q.outputs, in)
}

func (p *prover) insertions(w *write, in *scope) {
	target := p.tables[w.target.mention]
	for _, insertion := range w.insertions {
		var columns []column
		if insertion.rows != nil {
			columns = p.query(insertion.rows, in)
		}
		if target == nil {
			continue
		}
		order := insertion.columns
		if len(order) == 0 {
			order = target.columns
		}
		if i := slices.Index(order, target.table.Column); i < 0 || leavesToDefault(insertion.rows, columns, i) {
			p.fail(defaultKey, target.table)
		} else {
			p.stored = append(p.stored, storedKey{target.table, columnAt(columns, i)[0].value, computedKey})
		}
		if p.inCode {
			continue
		}
		for _, c := range target.row.Columns {
			if i := slices.Index(order, c.Name); c.UsesSequence && (i < 0 || leavesToDefault(insertion.rows, columns, i)) {
				p.DrawsIDs = true
				p.Failure = cmp.Or(p.Failure, defaultID.About(target.table, c.Name))
			}
		}
	}
}

// leavesToDefault reports whether a row of a query, which has the given columns, has no value at position i.
func leavesToDefault(q *query, columns []column, i int) bool {
	if i >= len(columns) {
		return !slices.ContainsFunc(columns, func(c column) bool { return c.gap })
	}
	return slices.ContainsFunc(q.rows, func(row []expr) bool { return exprAt(row, i).kind == defaultExpr })
}

// assignments notes the values that SET gives to the shard column of a.
func (p *prover) assignments(w *write, a *access, in *scope) {
	for _, set := range w.assignments {
		if set.column != a.table.Column {
			continue
		}
		value := p.expr(set.value, in)
		switch {
		case len(value) == 1 && value[0].access == a: // its own value
		case w.currentOf:
			p.fail(changedKey, a.table)
		default:
			p.setsKey = a.table
			p.stored = append(p.stored, storedKey{a.table, value, changedKey})
		}
	}
}

// withinKey reports whether only rows with the same shard key can conflict.
func (c *conflict) withinKey(r *relation) bool {
	if c.constraint != "" {
		named := func(index *pgcatalog.Relation) bool { return index.Name == c.constraint }
		return !slices.ContainsFunc(r.crossUnique, named)
	}
	return len(r.crossUnique) == 0 || slices.Contains(c.columns, r.table.Column)
}
