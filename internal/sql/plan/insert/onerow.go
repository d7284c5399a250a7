package insert

import (
	"errors"
	"slices"
)

// OneRow is an INSERT of one row that needs nothing but values of its columns' own sequences. With them it is an
// ordinary statement with a key.
type OneRow struct {
	Draws []Draw // each for one value

	insert *insert
}

var errNeedsServer = errors.New("the row needs more than ids")

// NewOneRow returns nil for any other statement. Unlike New it may be given one that no server has seen: its result
// is invalid if the statement is. It uses no callback of in.
func NewOneRow(in Input) *OneRow {
	one := &OneRow{}
	in.Evaluate = func(Query) (Result, error) { return Result{}, errNeedsServer }
	in.Draw = func(d Draw) ([]int64, error) {
		if d.Foreign {
			return nil, errNeedsServer
		}
		one.Draws = append(one.Draws, d)
		return []int64{0}, nil
	}
	s, err := read(in)
	if err != nil || len(s.rows) != 1 || s.overriding == "user" || s.skipping > 0 || s.takeValues() != nil {
		return nil
	}
	// Writing the statement anew would hide these two faults.
	overrides := func(c column) bool { return c.Identity == "a" && c.cells[0].kind != defaultCell }
	if s.list != nil && len(s.list) != len(s.columns) || s.overriding == "" && slices.ContainsFunc(s.columns, overrides) {
		return nil
	}
	if one.insert = s; s.fill() != nil || len(one.Draws) == 0 {
		return nil
	}
	return one
}

// SQL returns the statement with an expression for each draw. The client's parameters keep their numbers.
func (one *OneRow) SQL(ids [][]byte) []byte {
	s := one.insert
	for _, c := range s.columns {
		if c.cells[0].kind == idCell {
			c.cells[0].text, ids = ids[0], ids[1:]
		}
	}
	s.Params = nil
	return s.writeValues([]int{0}, false).SQL
}
