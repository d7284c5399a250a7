package bind

import (
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/ring"
)

// UniqueIndex is a unique or exclusion index in which rows with different shard keys can conflict. It stands for the
// indexes of its partitions too.
type UniqueIndex struct {
	*pgcatalog.Relation
	Root   string // schema.name, unquoted, of it or of the index that it is a partition of
	Quoted string // its own name
	Table  string // the quoted name of the sharded table
}

// UniqueWrites says how a statement may give rows new values in such indexes. Its slices are shared: read only.
type UniqueWrites struct {
	Inserted []UniqueIndex // by rows that it inserts
	Changed  []UniqueIndex // by its assignments
	Moved    []UniqueIndex // by rows that its assignments may take to another shard, unless it runs on one
	Random   []UniqueIndex // by rows that it inserts, and in which a column is left to a random default
	Cascades bool          // the action of a foreign key may do so
	Exist    bool          // the schema has such an index, which server code may write
}

// uniqueReach sums up all such indexes of a schema.
type uniqueReach struct{ exist, setOnUpdate, setOnDelete bool }

func (u *uniqueReach) add(index *pgcatalog.Relation) {
	*u = uniqueReach{true, u.setOnUpdate || index.SetOnUpdate, u.setOnDelete || index.SetOnDelete}
}

// UniqueWrites judges a statement that writes. o is nil if it has no outline, as COPY has not.
func (s *Schema) UniqueWrites(o *Outline, names *Names, path []string) UniqueWrites {
	u := UniqueWrites{Exist: s.uniques.exist}
	switch {
	case !u.Exist:
	case o == nil || o.root == nil:
		for _, name := range names.Written {
			u.Inserted = append(u.Inserted, s.uniqueIndexes(s.relation(path, name.Schema, name.Name))...)
		}
	default:
		for _, w := range o.root.writes(nil) {
			if r := s.relation(path, w.target.relation.Schema, w.target.relation.Name); r != nil && r.row != nil {
				u.add(s, w, r)
			}
		}
		// One setting tells the shard of all writes of the statement.
		u.Random = slices.DeleteFunc(u.Random, func(random UniqueIndex) bool {
			return slices.ContainsFunc(u.Inserted, func(given UniqueIndex) bool { return given.Root == random.Root })
		})
	}
	return u
}

// writes appends those of a statement. Only its top level can have a WITH query that writes.
func (q *query) writes(to []*write) []*write {
	for _, with := range q.with {
		if with.query != nil && with.query.write != nil {
			to = append(to, with.query.write)
		}
	}
	if q.write != nil {
		to = append(to, q.write)
	}
	return to
}

func (u *UniqueWrites) add(s *Schema, w *write, r *relation) {
	// A generated column may change with any other.
	changes := func(column string) bool {
		return slices.ContainsFunc(w.assignments, func(a assignment) bool { return a.column == column }) ||
			len(w.assignments) > 0 && columnOf(r.row, column).Generated
	}
	deletes := w.merge != nil || len(w.insertions)+len(w.assignments) == 0
	u.Cascades = u.Cascades || s.uniques.setOnDelete && deletes || s.uniques.setOnUpdate && slices.ContainsFunc(r.keyed, changes)
	for _, index := range s.uniqueIndexes(r) {
		ofPartition := index.Relation.Table != r.row.OID // which any assignment may move a row to
		if slices.ContainsFunc(index.Involves, changes) || ofPartition && len(w.assignments) > 0 {
			u.Changed = append(u.Changed, index)
		} else if len(w.insertions) == 0 && changes(r.table.Column) {
			u.Moved = append(u.Moved, index)
		}
		random := func(column string) bool { return columnOf(r.row, column).Random && w.omits(r, column) }
		switch {
		case len(w.insertions) == 0:
		case slices.ContainsFunc(index.Distinguishes, random):
			u.Random = append(u.Random, index)
		default:
			u.Inserted = append(u.Inserted, index)
		}
	}
}

func columnOf(table *pgcatalog.Relation, name string) (c pgcatalog.Column) {
	if i := slices.IndexFunc(table.Columns, func(c pgcatalog.Column) bool { return c.Name == name }); i >= 0 {
		c = table.Columns[i]
	}
	return c
}

// omits reports whether all rows that w inserts leave a column to its default.
func (w *write) omits(r *relation, column string) bool {
	return !slices.ContainsFunc(w.insertions, func(in insertion) bool {
		order := in.columns
		if len(order) == 0 {
			order = r.columns
		}
		i := slices.Index(order, column)
		given := func(row []expr) bool {
			return exprAt(row, i).kind != defaultExpr && i < len(row) ||
				slices.ContainsFunc(row, func(e expr) bool { return e.kind == starExpr || e.kind == fieldsExpr })
		}
		return i >= 0 && (in.rows == nil || len(in.rows.rows) == 0 || slices.ContainsFunc(in.rows.rows, given))
	})
}

// uniqueIndexes returns those of a table and its partitions. r may be nil.
func (s *Schema) uniqueIndexes(r *relation) (indexes []UniqueIndex) {
	if r == nil {
		return nil
	}
	for _, index := range r.crossUnique {
		if len(index.Parents) > 0 && index.Table != r.row.OID {
			continue
		}
		root, table := s.rootOf(index), s.rootOf(r.row)
		indexes = append(indexes, UniqueIndex{
			Relation: index, Root: root.Schema + "." + root.Name, Quoted: Quote(index), Table: Quote(table),
		})
	}
	return indexes
}

// UniqueConstraints returns the indexes of a sharded table that lack its shard key, and by whose columns at most one
// of its rows has given values after any statement.
func (s *Schema) UniqueConstraints(table Relation) []UniqueIndex {
	if table.Placement != PlacedSharded {
		return nil
	}
	return slices.DeleteFunc(s.uniqueIndexes(s.relationByOID(table.OID)), func(index UniqueIndex) bool {
		comparesAll := len(index.Distinguishes) == len(index.Involves)
		return !index.Identifies || !comparesAll || index.Relation.Table != table.OID
	})
}

func (s *Schema) rootOf(row *pgcatalog.Relation) *pgcatalog.Relation {
	for len(row.Parents) > 0 && s.rows[row.Parents[0]] != nil {
		row = s.rows[row.Parents[0]]
	}
	return row
}

// Quote returns the name of a relation as SQL.
func Quote(r *pgcatalog.Relation) string {
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	return quote(r.Schema) + "." + quote(r.Name)
}

// KeyOf returns the key of a stored value's text.
func KeyOf(text []byte) Key { return Key{Text: text, Vnode: ring.Vnode(text)} }

// WordsOfWriters returns a word of the name of each relation by which a statement may write a sharded table without the
// sidecar's check, because the schema lacks a new unique index of that table. The words are for Names.Any.
func (s *Schema) WordsOfWriters(table string) (words []string) {
	for name, r := range s.relations {
		own := r.kind == shardedRelation && r.table.Name == table
		if own || !s.uniques.exist && r.kind == shardedRelation && s.RunsTriggers(nil, name) {
			words = append(words, longestWord(name.Name))
		}
	}
	return words
}
