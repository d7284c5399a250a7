package insert

import (
	"bytes"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// split groups the filled rows by shard.
func (s *insert) split() (*Plan, error) {
	rows, err := s.readKeys()
	if key := &s.columns[s.key]; err != nil && key.cast != "" { // as from a floating-point number
		if err = s.convert(key); err == nil {
			rows, err = s.readKeys()
		}
	}
	if err != nil {
		return nil, err
	}
	locates := s.Locate != nil && s.conflictCrosses()
	if locates {
		if err := s.direct(rows); err != nil {
			return nil, err
		}
	}
	shards, members := s.group(rows)
	if len(shards) > 1 && len(s.with) > 0 { // each shard would evaluate it by itself
		return nil, errWith
	}
	p := &Plan{Rows: rows, ReturnsKey: s.conflict && s.returning && len(shards) > 1}
	judged := *s
	switch {
	case locates:
		judged.tail = s.tailWithinKey()
	case s.conflictsWithinKey(): // the router would take the new ids for the client's values, and refuse
		judged.tail = s.tail[s.skipping:]
	}
	for i, shard := range shards {
		part := Part{Shard: shard, Keys: distinctKeys(rows, members[i])}
		part.Directed = slices.ContainsFunc(members[i], func(row int) bool { return rows[row].directed })
		sampled := s.sample(rows, members[i])
		if s.query != nil {
			part.Query, err = s.writeArrays(members[i], p.ReturnsKey)
		} else {
			part.Query = s.writeValues(members[i], p.ReturnsKey)
		}
		if err != nil {
			return nil, err
		}
		if part.Sample = part.Query; s.query != nil || len(sampled) < len(members[i]) || !bytes.Equal(judged.tail, s.tail) {
			part.Sample = judged.writeValues(sampled, p.ReturnsKey)
		}
		p.Parts = append(p.Parts, part)
	}
	return p, nil
}

// conflictsWithinKey reports whether every unique index that lacks the shard key has a column to which all rows got new
// ids. Those are unique in the cluster, so a new row can only conflict with rows of its own key.
func (s *insert) conflictsWithinKey() bool {
	var drawn []string
	for _, c := range s.columns {
		if !slices.ContainsFunc(c.cells, func(c cell) bool { return c.kind != idCell }) {
			drawn = append(drawn, c.Name)
		}
	}
	return !slices.ContainsFunc(s.relation.CrossUnique, func(index *pgcatalog.Relation) bool {
		return !slices.ContainsFunc(index.Distinguishes, func(name string) bool { return slices.Contains(drawn, name) })
	})
}

func (s *insert) readKeys() ([]Row, error) {
	rows, c := make([]Row, s.count), &s.columns[s.key]
	for i, cell := range c.cells {
		if cell.text == nil {
			continue
		}
		key, ok := s.keyOf(c, cell)
		if !ok {
			return nil, refuse("Give it a value of the column's type, in UTF8 if it is not ASCII.",
				"a value for %s, the shard key of %s, cannot be read as a key", c.Name, s.relation.Root)
		}
		rows[i].Key = bind.Key{Text: bytes.Clone(key.Text), Vnode: key.Vnode}
	}
	return rows, nil
}

// group sets the part of each row, and returns the shard and the rows of each part. Without rows there is one part,
// so that a server still checks the client's rights and fires the statement's triggers.
func (s *insert) group(rows []Row) (shards []string, members [][]int) {
	owners := make([]string, len(rows))
	for i, row := range rows {
		if owners[i] = s.Home; row.Key.Text != nil {
			owners[i] = s.Owner(row.Key)
		}
		if at, found := slices.BinarySearch(shards, owners[i]); !found {
			shards = slices.Insert(shards, at, owners[i])
		}
	}
	if len(rows) == 0 {
		shards = []string{s.Home}
	}
	if at := slices.Index(shards, s.Home); at > 0 {
		shards = slices.Insert(slices.Delete(shards, at, at+1), 0, s.Home)
	}
	members = make([][]int, len(shards))
	for i, owner := range owners {
		part := slices.Index(shards, owner)
		rows[i].Part, members[part] = part, append(members[part], i)
	}
	return shards, members
}

func distinctKeys(rows []Row, members []int) (keys []bind.Key) {
	seen := map[string]bool{}
	for _, i := range members {
		if key := rows[i].Key; key.Text != nil && !seen[string(key.Text)] {
			seen[string(key.Text)], keys = true, append(keys, key)
		}
	}
	return keys
}

// sample returns the rows that can matter to routing: those that may have a call or a subquery, and two with different
// keys, since ON CONFLICT may set the key of every row to one value.
func (s *insert) sample(rows []Row, members []int) (sampled []int) {
	var keys [][]byte
	for _, i := range members {
		key := rows[i].Key.Text
		isNew := key != nil && (len(keys) == 0 || len(keys) == 1 && !bytes.Equal(keys[0], key))
		if isNew {
			keys = append(keys, key)
		}
		if isNew || i == members[0] || slices.ContainsFunc(s.columns, func(c column) bool { return c.cells[i].nested }) {
			sampled = append(sampled, i)
		}
	}
	return sampled
}

// Merge puts the rows that the parts return into the order of the client's rows. peek returns the last column of a
// part's next row, and false after its last row. emit passes that row on.
func (p *Plan) Merge(peek func(part int) (last []byte, more bool, err error), emit func(part int) error) error {
	for _, row := range p.Rows {
		key, more, err := peek(row.Part)
		if err == nil && more && (!p.ReturnsKey || bytes.Equal(key, row.Key.Text)) {
			err = emit(row.Part)
		}
		if err != nil {
			return err
		}
	}
	for part := 0; part < len(p.Parts); { // a trigger may have changed a key
		_, more, err := peek(part)
		switch {
		case err != nil:
			return err
		case !more:
			part++
		default:
			if err := emit(part); err != nil {
				return err
			}
		}
	}
	return nil
}
