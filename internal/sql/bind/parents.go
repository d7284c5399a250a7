package bind

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// Parents returns the reference tables that a foreign key of a sharded table refers to. A new child locks its parent's
// row in the copy of its own shard.
func (s *Schema) Parents() (parents []uint32) {
	for _, child := range s.shardedOIDs {
		for _, key := range s.rows[child].Refers {
			if !slices.Contains(parents, key.To) && s.referenceIn(s.rows[key.To], map[uint32]bool{}) != "" {
				parents = append(parents, key.To)
			}
		}
	}
	return parents
}

// ParentIn returns the name of one of Parents that a relation is, or is a view of. Otherwise it returns nothing.
func (s *Schema) ParentIn(relation *pgcatalog.Relation) string {
	parents, reached := s.Parents(), []uint32{relation.OID}
	for i := 0; i < len(reached); i++ {
		row := s.rows[reached[i]]
		if slices.Contains(parents, reached[i]) {
			return row.Schema + "." + row.Name
		}
		if row == nil || row.Kind != "v" {
			continue
		}
		reached = each.AppendNew(reached, row.Uses.Relations...)
	}
	return ""
}
