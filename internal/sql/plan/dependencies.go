package plan

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/cacheable"
)

// Dependency says which rows of a cached table a SELECT can depend on. It is immutable.
type Dependency struct {
	Table int // its index among the enrolled ones
	// Mentions is empty if any row may matter.
	Mentions []ConfinedMention
}

// ConfinedMention is a mention of a table that equalities confine.
type ConfinedMention struct {
	Columns enrolment.Columns // of By
	By      []bind.Confinement
}

// dependencies is the last result of Statement.Dependencies.
type dependencies struct {
	verdict *cacheable.Verdict
	all     []Dependency
}

// Dependencies returns one for each table of a cacheable statement. v is its verdict under that search path. It does
// not allocate while v stays the same.
func (s *Statement) Dependencies(v *cacheable.Verdict, path []string) []Dependency {
	if s.dependencies.verdict != v {
		s.dependencies = dependencies{v, s.findDependencies(v, path)}
	}
	return s.dependencies.all
}

func (s *Statement) findDependencies(v *cacheable.Verdict, path []string) []Dependency {
	question := bind.Narrowing{
		Path: path, Mentions: s.names.Relations, Relations: map[bind.Name][]pgcatalog.Column{}, ParamUses: s.Select.ParamUses,
	}
	tableOf := map[bind.Name]int{}
	for _, r := range v.Named {
		name := bind.Name{Schema: r.Schema, Name: r.Name}
		question.Relations[name], tableOf[name] = r.Columns, r.Table
	}
	unconfined := slices.Clone(v.UnderViews)
	confined := map[int][]ConfinedMention{}
	for _, m := range s.outline.Narrow(question) {
		table, known := tableOf[m.Relation]
		if !known {
			unconfined = append(unconfined, v.Tables...)
		}
		if len(m.By) == 0 {
			unconfined = append(unconfined, table)
		}
		columns := each.Map(m.By, func(c bind.Confinement) string { return c.Column })
		confined[table] = append(confined[table], ConfinedMention{enrolment.ColumnsOf(columns...), m.By})
	}
	for _, table := range unconfined {
		delete(confined, table)
	}
	return each.Map(v.Tables, func(table int) Dependency { return Dependency{table, confined[table]} })
}
