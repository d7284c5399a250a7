package forecast

import (
	"cmp"
	"slices"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// lookup is what the hits of a cacheable statement depend on.
type lookup struct {
	uses []use
	// results is how many different ones it has: the values of the most selective column that it compares with one.
	results float64
	// combinations is how many it has if its compared values are independent. It is at least results.
	combinations float64
	// unbounded says why its values may never repeat, whatever its tables hold. It is empty if they must.
	unbounded string
}

// resultsUnder returns how many different results the statement has under some assumptions.
func (l *lookup) resultsUnder(a assumptions) float64 {
	if a.inputsRepeat {
		return l.results
	}
	return l.combinations
}

// use is a table that a statement reads.
type use struct {
	table *table
	// confining has the columns that confine each mention of the table. It is empty if any row may matter.
	confining []enrolment.Columns
}

func newLookup(s *schema, verdict *cacheable.Verdict, dependencies []plan.Dependency, text *syntax.Scanned) *lookup {
	l := &lookup{results: 1}
	for _, d := range dependencies {
		confining := each.Map(d.Mentions, func(m plan.ConfinedMention) enrolment.Columns { return m.Columns })
		u := use{s.tables[d.Table], confining}
		l.uses = append(l.uses, u)
		for _, column := range each.FlatMap(u.confining, enrolment.Columns.Names) {
			l.results = max(l.results, u.table.values(column))
		}
	}
	named := each.Map(verdict.Named, func(n cacheable.Named) *pgcatalog.Relation {
		return s.relation(bind.Name{Schema: n.Schema, Name: n.Name})
	})
	isColumn := func(name string) bool { return len(having(named, comparison{column: name})) > 0 }
	var inputs []input
	for _, c := range comparisonsIn(text.Text, isColumn) {
		in := l.inputOf(s, c, having(named, c))
		l.unbounded = cmp.Or(l.unbounded, in.whyUnbounded())
		if !in.isTimeBound {
			l.results = max(l.results, in.values)
			inputs = append(inputs, in)
		}
	}
	l.combinations = max(l.results, combinationsOf(inputs))
	return l
}

const oidTimestamp, oidTimestamptz = 1114, 1184

// inputOf adds the statistics to a comparison whose column belongs to one of the relations. Of several tables that it
// may belong to, it takes the one in which it has most values.
func (l *lookup) inputOf(s *schema, c comparison, relations []*pgcatalog.Relation) input {
	in := input{comparison: c}
	var candidates []*table
	for _, r := range relations {
		column, _ := each.Find(r.Columns, func(column pgcatalog.Column) bool { return column.Name == c.column })
		if c.ranged && (column.Type == oidTimestamp || column.Type == oidTimestamptz) {
			in.isTimeBound = true
		}
		if t := s.tableOf[r.OID]; t != nil {
			candidates = append(candidates, t)
		} else { // a view has no statistics, but its tables may have the column
			candidates = append(candidates, l.tablesWhere(func(u use) bool { return u.table.has(c.column) })...)
		}
	}
	hasColumn := func(columns enrolment.Columns) bool { return columns.Has(c.column) }
	isConfined := func(u use) bool { return slices.ContainsFunc(u.confining, hasColumn) }
	if confined := l.tablesWhere(isConfined); len(confined) > 0 {
		candidates = confined
	}
	for _, t := range candidates {
		if values := t.values(c.column); values > in.values {
			in.table = t
			in.values = values
		}
	}
	return in
}

func (l *lookup) tablesWhere(match func(use) bool) []*table {
	return each.Map(each.Filter(l.uses, match), func(u use) *table { return u.table })
}

// having returns the relations to which the column of a comparison may belong.
func having(relations []*pgcatalog.Relation, c comparison) []*pgcatalog.Relation {
	candidates := each.Filter(relations, func(r *pgcatalog.Relation) bool {
		return slices.ContainsFunc(r.Columns, func(column pgcatalog.Column) bool { return column.Name == c.column })
	})
	named := each.Filter(candidates, func(r *pgcatalog.Relation) bool { return r.Name == c.qualifier })
	if len(named) > 0 {
		return named
	}
	return candidates
}
