package insert

import (
	"errors"
	"slices"
)

// Direct is an INSERT ... VALUES for one shard that needs nothing but values of its columns' own sequences. With them
// it is an ordinary statement with keys, which the caller routes like any other.
type Direct struct {
	Draws []Draw

	insert *insert
}

var errNeedsServer = errors.New("the rows need more than ids")

// NewDirect returns nil for any other statement. Several rows must all give their keys, and these must have one owner.
// Unlike New it may be given a statement that no server has seen: its result is invalid if the statement is. Of the
// callbacks of in it uses only Owner, and that only for several rows.
func NewDirect(in Input) *Direct {
	d := &Direct{}
	in.Evaluate = func(Query) (Result, error) { return Result{}, errNeedsServer }
	in.Draw = func(draw Draw) ([]int64, error) {
		if draw.Foreign || draw.ShardKey && d.insert.count > 1 {
			return nil, errNeedsServer
		}
		d.Draws = append(d.Draws, draw)
		return make([]int64, draw.Count), nil
	}
	s, err := read(in)
	if err != nil || len(s.rows) == 0 || s.overriding == "user" || s.skipping > 0 || s.conflictCrosses() ||
		s.takeValues() != nil {
		return nil
	}
	// Writing the statement anew would hide these two faults.
	overrides := func(c column) bool {
		return c.Identity == "a" && slices.ContainsFunc(c.cells, func(c cell) bool { return c.kind != defaultCell })
	}
	if s.list != nil && len(s.list) != len(s.columns) || s.overriding == "" && slices.ContainsFunc(s.columns, overrides) {
		return nil
	}
	if d.insert = s; s.fill() != nil || len(d.Draws) == 0 || s.count > 1 && !s.hasOneOwner() {
		return nil
	}
	return d
}

func (s *insert) hasOneOwner() bool {
	rows, err := s.readKeys()
	if err != nil || s.Owner == nil {
		return false
	}
	shards, _ := s.group(rows)
	return len(shards) == 1
}

// SQL returns the statement with an expression for each id: Count of them for the first Draw, then for the next. The
// client's parameters keep their numbers.
func (d *Direct) SQL(ids [][]byte) []byte {
	s := d.insert
	for _, c := range s.columns {
		for i := range c.cells {
			if c.cells[i].kind == idCell {
				c.cells[i].text, ids = ids[0], ids[1:]
			}
		}
	}
	rows := make([]int, s.count)
	for i := range rows {
		rows[i] = i
	}
	s.Params = nil
	return s.writeValues(rows, false).SQL
}
