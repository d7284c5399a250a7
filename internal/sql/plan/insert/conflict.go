package insert

import (
	"bytes"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// This file serves an ON CONFLICT that may meet a row with another shard key. The proposed row is sent to the shard of
// that row, where the server finds the conflict and acts on it.

// Proposal is the rows of such a statement, as far as unique indexes look at them.
type Proposal struct {
	Query   Query  // calls ringside.proposed_rows
	Table   string // quoted
	Columns []string
	Keys    [][]byte // the shard key of each row
}

// conflictClause cuts the tail into the conflict target, which may be empty, and all from DO on.
func (s *insert) conflictClause() (target, action []byte) {
	r := newReader(s.tail, s.Backslashes)
	r.accept("on", "conflict")
	target, _ = r.until(func() bool { return r.atClause("do") })
	return target, s.tail[r.Start:]
}

// conflictCrosses reports whether the statement has an ON CONFLICT that may meet a row with another shard key.
func (s *insert) conflictCrosses() bool {
	if !s.conflict || len(s.relation.CrossUnique) == 0 {
		return false
	}
	target, _ := s.conflictClause()
	r := newReader(target, s.Backslashes)
	if r.accept("on", "constraint") {
		return slices.ContainsFunc(s.relation.CrossUnique, func(index *pgcatalog.Relation) bool { return index.Name == r.Name() })
	}
	for more := r.accept("("); more; more = r.accept(",") {
		name := r.Name()
		if _, nested := r.until(r.atEndOfItem); !nested && name == s.relation.Column {
			return false
		}
	}
	return true
}

// tailWithinKey returns the tail with a target that the router accepts, so that it judges the rest.
func (s *insert) tailWithinKey() []byte {
	_, action := s.conflictClause()
	return slices.Concat(appendName([]byte("on conflict ("), s.relation.Column), []byte(") "), action)
}

// direct gives each row that will meet a conflict the key of the other row.
func (s *insert) direct(rows []Row) error {
	if len(rows) == 0 {
		return nil
	}
	p, err := s.propose(rows)
	if err != nil {
		return err
	}
	keys, err := s.Locate(p)
	code := s.Schema.CodeBeforeInsert(s.relation.Relation)
	for i, key := range keys {
		own := rows[i].Key
		if own.Text == nil || bytes.Equal(key, own.Text) {
			continue
		}
		rows[i].Key = bind.KeyOf(key)
		switch rows[i].directed = s.Owner(rows[i].Key) != s.Owner(own); {
		case s.assignsKey():
			return refuse("Leave "+s.relation.Column+" out of SET.", "ON CONFLICT DO UPDATE would change %s, "+
				"the shard key of %s", s.relation.Column, s.relation.Root)
		case rows[i].directed && mentions(s.Text, s.Backslashes, "select", "table") && s.hasSubquery():
			return refuse("Read the value first.", "an INSERT whose ON CONFLICT meets a row of %s on another shard "+
				"cannot have a subquery", s.relation.Root)
		case rows[i].directed && code != "":
			return refuse("Update the row by its own shard key, or use a plain INSERT.", "ON CONFLICT meets a row of %s on "+
				"another shard, where %s would miss the rows of the new row's shard key", s.relation.Root, code)
		}
	}
	return err
}

// assignsKey reports whether DO UPDATE sets the shard key to anything but itself.
func (s *insert) assignsKey() bool {
	_, action := s.conflictClause()
	r := newReader(action, s.Backslashes)
	for more := r.accept("do", "update", "set"); more; more = r.accept(",") {
		assigned := false
		for ; !r.ended() && !r.accept("="); r.advance() {
			assigned = assigned || r.Name() == s.relation.Column
		}
		text, _ := r.until(func() bool { return r.Is(",") || r.atClause("where") || r.atReturning() })
		value := newReader(text, s.Backslashes)
		qualifier, name := value.name()
		if assigned && (!value.ended() || qualifier == "excluded" || name != s.relation.Column) {
			return true
		}
	}
	return false
}

// hasSubquery reports whether a shard would run one for its part.
func (s *insert) hasSubquery() bool {
	queries := func(text []byte) bool { return mentions(text, s.Backslashes, "select", "table") }
	return queries(s.tail) || slices.ContainsFunc(s.columns, func(c column) bool {
		return slices.ContainsFunc(c.cells, func(c cell) bool { return c.nested && queries(c.text) })
	})
}

// propose first evaluates the calls and subqueries in the columns that it needs, so that they run once.
func (s *insert) propose(rows []Row) (Proposal, error) {
	p := Proposal{Table: bind.Quote(s.relation.Relation), Columns: s.keyedColumns()}
	var names arrayText
	for _, name := range p.Columns {
		names.add([]byte(name))
		if i := s.indexOf(name); i >= 0 {
			c := &s.columns[i]
			if err := s.evaluateCells(c, c.rowsWith(func(c cell) bool { return c.nested })); err != nil {
				return p, err
			}
		}
	}
	var planned []byte
	if target, _ := s.conflictClause(); len(target) > 0 {
		planned = slices.Concat(s.target, []byte(" default values on conflict "), target, []byte(" do nothing"))
	}
	w := s.writer().own("select ringside.proposed_rows(").argument([]byte(p.Table), "pg_catalog.text::pg_catalog.regclass")
	w.own(", ").argument(planned, "pg_catalog.text").own(", ").argument(names.text(), "pg_catalog.text[]").own(", array[")
	for i, row := range rows {
		p.Keys = append(p.Keys, row.Key.Text)
		w.comma(i).own("[")
		for j, name := range p.Columns {
			if at := s.indexOf(name); at < 0 || s.columns[at].cells[i].kind == defaultCell {
				w.comma(j).own("'d'")
			} else {
				w.comma(j).own("pg_catalog.textcat('v', (").cell(s.columns[at].cells[i])
				w.own(")::pg_catalog.text)")
			}
		}
		w.own("]")
	}
	p.Query = w.own("]::pg_catalog.text[])").Query
	return p, nil
}

// keyedColumns returns the columns that the table's unique indexes use, or all if one of those is generated.
func (s *insert) keyedColumns() (names []string) {
	keyed := func(c pgcatalog.Column) bool { return slices.Contains(s.relation.Keyed, c.Name) }
	all := slices.ContainsFunc(s.relation.Columns, func(c pgcatalog.Column) bool { return c.Generated && keyed(c) })
	for _, c := range s.relation.Columns {
		if all || keyed(c) {
			names = append(names, c.Name)
		}
	}
	return names
}
