package forecast

import (
	"cmp"
	"slices"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/cacheable"
)

// ownSchema is where a sidecar keeps its tables and functions.
const ownSchema = "ringside"

// table is one that `ringside table cache --all` would try, together with its partitions.
type table struct {
	name     string // schema.table
	rows     float64
	distinct map[string]float64 // the values in each column, as the sidecar estimates them
	hidden   bool               // see Size.Hidden
	referred map[string]float64 // for a column with a foreign key, the rows of the table that it refers to
}

// values returns how many different values an application may look for in a column.
func (t *table) values(column string) float64 {
	return max(min(t.distinct[column], t.rows), t.referred[column], 1)
}

// has reports whether the table has a column.
func (t *table) has(column string) bool { return t.distinct[column] > 0 }

// schema is a database as a sidecar would see it with all tables cached.
type schema struct {
	cached  *cacheable.Schema
	session *cacheable.Session
	tables  []*table // in the order of the enrolled ones

	byName  map[bind.Name]*pgcatalog.Relation
	byOID   map[uint32]*pgcatalog.Relation
	tableOf map[uint32]*table // also of a partition
}

func newSchema(sample *Sample) *schema {
	s := &schema{
		byName: map[bind.Name]*pgcatalog.Relation{}, byOID: map[uint32]*pgcatalog.Relation{},
		tableOf: map[uint32]*table{},
	}
	catalog := cacheable.CatalogOf(sample.Catalog)
	var schemas []string
	for i := range sample.Catalog.Relations {
		r := &sample.Catalog.Relations[i]
		s.byName[bind.Name{Schema: r.Schema, Name: r.Name}], s.byOID[r.OID] = r, r
		if r.OID >= pgcatalog.FirstUserOID && r.Schema != ownSchema {
			schemas = append(schemas, r.Schema)
		}
	}
	// The statistics do not tell under which search path a statement ran, so a name may be in any schema.
	slices.Sort(schemas)
	s.session = &cacheable.Session{Path: slices.Concat(sample.Path, slices.Compact(schemas)), UTC: true}

	for i := range catalog.Relations {
		catalog.Relations[i].Token = "" // as in the records below, whatever triggers a sidecar has made
	}
	s.addTables(sample)
	enrolled := each.Map(s.tables, func(t *table) cacheable.Enrolled { return cacheable.Enrolled{Name: t.name} })
	s.cached = cacheable.NewSchema(catalog, nil, enrolled)
	return s
}

func (s *schema) addTables(sample *Sample) {
	stored := each.Filter(sample.Catalog.Relations, func(r pgcatalog.Relation) bool {
		_, permanent := sample.Sizes[r.OID]
		return permanent && r.Schema != ownSchema
	})
	for _, r := range stored {
		root := s.root(&r)
		t := s.tableOf[root.OID]
		if t == nil {
			size := sample.Sizes[root.OID]
			t = &table{
				name: root.Schema + "." + root.Name, distinct: size.Distinct, hidden: size.Hidden,
				referred: map[string]float64{},
			}
			s.tables = append(s.tables, t)
		}
		s.tableOf[r.OID], s.tableOf[root.OID] = t, t
		if r.Kind == "r" {
			t.rows += sample.Sizes[r.OID].Rows
		}
	}
	for _, r := range stored {
		for _, key := range r.Refers {
			if parent := s.tableOf[key.To]; parent != nil && len(key.Pairs) == 1 {
				column, referred := key.Pairs[0][0], s.tableOf[r.OID].referred
				referred[column] = max(referred[column], parent.rows)
			}
		}
	}
	slices.SortFunc(s.tables, func(a, b *table) int { return cmp.Compare(a.name, b.name) })
}

// root returns the partitioned table at the top of a partition's tree, or r itself.
func (s *schema) root(r *pgcatalog.Relation) *pgcatalog.Relation {
	if len(r.Parents) == 1 {
		if parent := s.byOID[r.Parents[0]]; parent != nil && parent.Kind == "p" {
			return s.root(parent)
		}
	}
	return r
}

// relation returns nil for a name that stands for none.
func (s *schema) relation(name bind.Name) *pgcatalog.Relation {
	if name.Schema != "" {
		return s.byName[name]
	}
	for _, schema := range s.session.Path {
		if r := s.byName[bind.Name{Schema: schema, Name: name.Name}]; r != nil {
			return r
		}
	}
	return nil
}
