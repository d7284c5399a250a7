package insert

import (
	"slices"
	"strconv"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// fill gives values to the cells that decide where a row goes, and to those that would draw from a sequence there.
func (s *insert) fill() error {
	for i := range s.relation.Columns {
		c := &s.relation.Columns[i]
		if (c.UsesSequence || c.Name == s.relation.Column) && s.indexOf(c.Name) < 0 {
			s.add(c, nil)
		}
	}
	if s.key = s.indexOf(s.relation.Column); s.key < 0 {
		return refuse("Run ringside table shard again.", "the sharded table %s has no column %s",
			s.relation.Root, s.relation.Column)
	}
	for i := range s.columns {
		c := &s.columns[i]
		if c.Identity != "" && s.overriding == "user" {
			clear(c.cells)
			c.source, c.cast = 0, ""
		}
		if err := s.drawIDs(c, i == s.key); err != nil {
			return err
		}
		if err := s.evaluateDefaults(c, i == s.key); err != nil {
			return err
		}
		if err := s.evaluateExpressions(c, i == s.key); err != nil {
			return err
		}
	}
	return nil
}

func (s *insert) indexOf(name string) int {
	return slices.IndexFunc(s.columns, func(c column) bool { return c.Name == name })
}

// drawIDs fills the cells that are just the next value of a sequence.
func (s *insert) drawIDs(c *column, isKey bool) error {
	var sequences []uint32
	var rows [][]int // for each of them
	for i, cell := range c.cells {
		sequence := c.Sequence
		if cell.kind != defaultCell {
			sequence = s.nextvalOf(cell)
		}
		if sequence == 0 {
			continue
		}
		at := slices.Index(sequences, sequence)
		if at < 0 {
			at, sequences, rows = len(sequences), append(sequences, sequence), append(rows, nil)
		}
		rows[at] = append(rows[at], i)
	}
	for at, sequence := range sequences {
		draw := Draw{Sequence: sequence, Count: len(rows[at]), ShardKey: isKey, Foreign: sequence != c.Sequence}
		if draw.Count == s.count && !draw.Foreign {
			draw.Fills = c.Name
		}
		ids, err := s.Draw(draw)
		if err != nil {
			return err
		}
		for i, row := range rows[at] {
			c.cells[row] = cell{kind: idCell, text: strconv.AppendInt(nil, ids[i], 10)}
		}
	}
	return nil
}

// nextvalOf returns the sequence if a cell is nextval('name'), and otherwise 0.
func (s *insert) nextvalOf(c cell) uint32 {
	if !c.nested {
		return 0
	}
	r := newReader(c.text, s.Backslashes)
	if r.accept("pg_catalog", "."); !r.accept("nextval", "(") {
		return 0
	}
	sequence := r.sequence(s.Schema, s.Session.SearchPath)
	if !r.ended() {
		return 0
	}
	return sequence
}

// sequence reads the argument of a function of sequences and its closing bracket. It returns 0 unless that is a
// literal which names a known sequence.
func (r *reader) sequence(schema *bind.Schema, path []string) uint32 {
	text, isString := r.StringValue()
	r.advance()
	if r.accept(":", ":", "regclass"); !isString || !r.accept(")") {
		return 0
	}
	inner := newReader(text, false)
	qualifier, name := inner.name()
	if found, _ := schema.Lookup(path, qualifier, name); inner.ended() && found.Kind == "S" {
		return found.OID
	}
	return 0
}

// evaluateDefaults fills the cells whose default is the shard key, or is computed from a sequence.
func (s *insert) evaluateDefaults(c *column, isKey bool) error {
	if !isKey && !c.UsesSequence {
		return nil
	}
	rows := c.rowsWith(func(cell cell) bool { return cell.kind == defaultCell })
	if len(rows) == 0 {
		return nil
	}
	var f fact
	var err error
	if c.Default {
		if f, err = s.factOf(c); err != nil {
			return err
		}
	}
	switch {
	case f.defaultSQL == nil:
		return refuse("Give "+c.Name+" a value.", "the statement leaves out %s of the sharded table %s, "+
			"which has no default that is known before the row is stored", c.Name, s.relation.Root)
	case mentions(f.defaultSQL, s.Backslashes, "currval", "lastval"):
		return refuse("Give "+c.Name+" a value.", "the default of %s of the sharded table %s uses currval or lastval",
			c.Name, s.relation.Root)
	}
	w := s.writer().own("select (", string(f.defaultSQL), ")::", plainType(c), " from pg_catalog.generate_series(1, ")
	return s.evaluate(c, rows, w.argument(strconv.AppendInt(nil, int64(len(rows)), 10), "pg_catalog.int4").own(")"))
}

// evaluateExpressions fills the cells that compute the shard key, or call nextval.
func (s *insert) evaluateExpressions(c *column, isKey bool) error {
	rows := c.rowsWith(func(cell cell) bool {
		switch {
		case cell.kind != expressionCell:
			return false
		case isKey:
			_, plain := s.keyOf(c, cell)
			return !plain
		}
		return cell.nested && mentions(cell.text, s.Backslashes, "nextval")
	})
	return s.evaluateCells(c, rows)
}

// evaluateCells replaces the expressions of some rows in a column by their values.
func (s *insert) evaluateCells(c *column, rows []int) error {
	if len(rows) == 0 {
		return nil
	}
	if len(s.with) > 0 {
		return errWith
	}
	w := s.writer().own("values ")
	for i, row := range rows {
		w.comma(i).own("((").client(c.cells[row].text).own(")::", plainType(c), ")")
	}
	return s.evaluate(c, rows, w)
}

var errWith = refuse("Write it as INSERT ... SELECT.",
	"an INSERT ... VALUES with WITH cannot compute its shard key, or have rows for several shards")

func (c *column) rowsWith(is func(cell) bool) (rows []int) {
	for i, cell := range c.cells {
		if is(cell) {
			rows = append(rows, i)
		}
	}
	return rows
}

// evaluate fills some rows of a column from a query that has one value for each.
func (s *insert) evaluate(c *column, rows []int, w *writer) error {
	result, err := s.Evaluate(w.Query)
	if err != nil {
		return err
	}
	if len(result.Rows) != len(rows) {
		return refuse("Write it as INSERT ... SELECT.", "an expression for %s does not give exactly one value", c.Name)
	}
	for i, row := range rows {
		c.cells[row] = cell{kind: valueCell, text: result.Rows[i][0]}
	}
	return nil
}

// keyOf returns the shard key that a cell stores. It is valid until the next call.
func (s *insert) keyOf(c *column, cell cell) (bind.Key, bool) {
	if cell.kind == expressionCell {
		return s.keys.Assigned(s.relation, syntax.NewLexer(cell.text, s.Backslashes), s.Params, s.Session.UTF8)
	}
	return s.keys.Stored(s.relation, cell.text, c.source, false, s.Session.UTF8)
}
