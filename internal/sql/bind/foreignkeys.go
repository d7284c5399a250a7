package bind

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// MayReferAcross reports whether a foreign key of a sharded table or partition may refer to a row on another shard:
// it leads to a sharded table without joining the shard keys, and no comment vouches for it.
func (s *Schema) MayReferAcross(table Name, constraint string) bool {
	from := s.relations[table]
	if from == nil || from.kind != shardedRelation {
		return false
	}
	k, found := referenceNamed(from.row, constraint)
	if !found || s.rows[k.To] == nil || s.vouchesFor(from.row, constraint) {
		return false
	}
	to := s.relations[Name{s.rows[k.To].Schema, s.rows[k.To].Name}]
	return to != nil && to.kind == shardedRelation &&
		!slices.Contains(k.Pairs, [2]string{from.table.Column, to.table.Column})
}

// RefersFromHome reports whether a foreign key leads from a home table to a sharded one, so that the home shard lacks
// some of the rows that it may refer to.
func (s *Schema) RefersFromHome(table Name, constraint string) bool {
	from, known := s.Lookup(nil, table.Schema, table.Name)
	if !known || from.Placement != PlacedHome {
		return false
	}
	k, found := referenceNamed(from.Relation, constraint)
	if !found {
		return false
	}
	to := s.relationByOID(k.To)
	return to != nil && to.kind == shardedRelation
}

// vouchesFor also looks at the partitioned table from which a partition has a foreign key, without its comment.
func (s *Schema) vouchesFor(row *pgcatalog.Relation, constraint string) bool {
	k, found := referenceNamed(row, constraint)
	return k.Local || found && slices.ContainsFunc(row.Parents, func(oid uint32) bool {
		return s.vouchesFor(s.rows[oid], constraint)
	})
}

func referenceNamed(row *pgcatalog.Relation, name string) (pgcatalog.Reference, bool) {
	if row == nil {
		return pgcatalog.Reference{}, false
	}
	return each.Find(row.Refers, func(k pgcatalog.Reference) bool { return k.Name == name })
}
