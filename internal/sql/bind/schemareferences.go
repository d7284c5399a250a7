package bind

import (
	"slices"

	"ringside/internal/pgcatalog"
)

// ReferenceTable is a table of which every shard has, or is about to have, a copy.
type ReferenceTable struct {
	Name     string // schema.table, unquoted
	Complete bool   // the copies may be read; until then they are only written
}

// markReferences marks the reference tables, their partitions, and the views that read nothing else and call no user's
// function.
func (b *schemaBuilder) markReferences(tables []ReferenceTable) {
	for _, o := range b.objects {
		i := slices.IndexFunc(tables, func(t ReferenceTable) bool { return t.Name == o.name.String() })
		if i >= 0 && o.relation != nil && o.relation.kind == homeRelation {
			b.markReference(o, tables[i].Complete)
		}
	}
}

func (b *schemaBuilder) markReference(o *object, complete bool) {
	if o.relation.copied = true; complete {
		o.relation.kind = referenceRelation
	}
	for _, other := range slices.Concat(o.children, o.users) {
		if other.relation == nil || other.relation.kind != homeRelation || other.relation.copied {
			continue
		}
		if o.row.Kind == "p" && slices.Contains(o.children, other) || b.viewsReferences(other.row) {
			b.markReference(other, complete)
		}
	}
}

func (b *schemaBuilder) viewsReferences(view *pgcatalog.Relation) bool {
	return view.Kind == "v" && len(view.Uses.Functions) == 0 &&
		!slices.ContainsFunc(view.Uses.Relations, func(oid uint32) bool {
			return oid != view.OID && (b.relations[oid] == nil || b.relations[oid].relation.kind != referenceRelation)
		})
}
