package bind

import (
	"slices"

	"ringside/internal/pgcatalog"
)

// MayTakeDomain reports whether an argument of a function may be of a domain. The schema lists no types, but it gives
// each column its base type, so the type of a column is no domain.
func (s *Schema) MayTakeDomain(f *pgcatalog.Function) bool {
	return slices.ContainsFunc(f.Arguments, func(a pgcatalog.Argument) bool {
		return a.Type >= pgcatalog.FirstUserOID && a.Row == 0 && !s.hasColumnOf(a.Type)
	})
}

func (s *Schema) hasColumnOf(oid uint32) bool {
	for _, row := range s.rows {
		if slices.ContainsFunc(row.Columns, func(c pgcatalog.Column) bool { return c.Type == oid }) {
			return true
		}
	}
	return false
}

// DomainOperators returns the names of the operators whose functions MayTakeDomain.
func (s *Schema) DomainOperators() (names []string) {
	for _, named := range s.functions {
		if !named.user {
			continue
		}
		for _, f := range named.overloads {
			if len(f.Operators) > 0 && s.MayTakeDomain(f) {
				names = append(names, f.Operators...)
			}
		}
	}
	return names
}
