package exec

import (
	"encoding/binary"
	"math"
	"strconv"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file has the operators that need no server: rows as they come, LIMIT and OFFSET, and the sum of counts.

// anyRow returns the rows of all cursors as they arrive, so that the shards work at the same time.
func (x *Execution) anyRow(cursors []*Cursor) func() (wire.Message, error) {
	current := 0
	advance := func() bool {
		done := true
		for range cursors {
			current = (current + 1) % len(cursors)
			ready := cursors[current].ready()
			if ready && cursors[current].buffered() > 0 {
				return true
			}
			done = done && ready
		}
		return done
	}
	return func() (wire.Message, error) {
		if cursors[current].buffered() == 0 {
			if err := x.Sessions.Wait(advance); err != nil {
				return nil, err
			}
		}
		return cursors[current].pop(), nil
	}
}

// sumCounts returns the one row of a plan that SumsCounts. The row of each shard has arrived.
func (s *scattered) sumCounts() func() (wire.Message, error) {
	sums := make([]int64, len(s.parts[0].columns))
	for _, c := range s.parts {
		for i, count := range c.pop().Values(nil) {
			n := int64(binary.BigEndian.Uint64(count))
			sums[i] += n
			if n > 0 {
				s.foundOn = c.shard
			}
		}
	}
	values := make([][]byte, len(sums))
	for i, format := range wire.EachFormat(s.query.formats, len(sums)) {
		if values[i] = wire.Int8(sums[i]); format == wire.TextFormat {
			values[i] = strconv.AppendInt(nil, sums[i], 10)
		}
	}
	row := wire.AppendRow(nil, values)
	return func() (next wire.Message, _ error) {
		next, row = row, nil
		return next, nil
	}
}

// bounds are the LIMIT and the OFFSET of merged rows.
type bounds struct {
	rows, offset int64 // no limit is math.MaxInt64
	known        bool
}

// few reports whether each shard returns at most mergeWindow rows.
func (b bounds) few() bool { return b.rows <= mergeWindow && b.offset <= mergeWindow-b.rows }

// completeBounds has the home shard compute bounds that the sidecar cannot read.
func (s *scattered) completeBounds() error {
	if s.limit.known {
		return nil
	}
	sql := s.prepared.BoundsSQL.Append(nil, &s.fill)
	values, err := s.rowAtHome(request(string(sql), s.times, []int16{wire.BinaryFormat}))
	if err != nil {
		return err
	}
	if s.limit = (bounds{rows: math.MaxInt64, known: true}); values[0] != nil {
		s.limit.rows = int64(binary.BigEndian.Uint64(values[0]))
	}
	if values[1] != nil {
		s.limit.offset = int64(binary.BigEndian.Uint64(values[1]))
	}
	switch {
	case s.limit.offset < 0:
		return sqlerr.Refuse(sqlerr.BadOffset, "", "OFFSET must not be negative")
	case s.limit.rows < 0:
		return sqlerr.Refuse(sqlerr.BadLimit, "", "LIMIT must not be negative")
	}
	return nil
}

// page returns the rows that are within the bounds.
func (b bounds) page(rows func() (wire.Message, error)) func() (wire.Message, error) {
	if b.rows == math.MaxInt64 && b.offset == 0 {
		return rows
	}
	return func() (wire.Message, error) {
		if b.rows == 0 {
			return nil, nil
		}
		for ; b.offset > 0; b.offset-- {
			if row, err := rows(); row == nil {
				return nil, err
			}
		}
		b.rows--
		return rows()
	}
}
