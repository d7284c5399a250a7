package exec

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file brings the rows of several shards to the home shard, as array parameters. A server then does what needs
// its types and collations.

// genericRows is the most rows for which the last step may be a named statement. A generic plan expects ten rows in
// each array, and might join many more by nested loops.
const genericRows = 128

var errTooManyRows = sqlerr.Refuse(sqlerr.NotSupported,
	"Narrow it with conditions, or group and join by the shard key, so that the shards can do the work.",
	"the statement needs several shards, and more than %d MiB of their rows in one place", maxGathered>>20)

// arrayOfType has the array types of the common built-in types. Their values travel in binary, which no setting of the
// client can round. All others travel as text.
var arrayOfType = map[uint32]uint32{
	16: 1000, 17: 1001, 19: 1003, 20: 1016, 21: 1005, 23: 1007, 25: 1009, 26: 1028, 114: 199, 700: 1021, 701: 1022,
	790: 791, 869: 1041, 1042: 1014, 1043: 1015, 1082: 1182, 1083: 1183, 1114: 1115, 1184: 1185, 1186: 1187,
	1266: 1270, 1700: 1231, 2950: 2951, 3802: 3807,
}

var typeNamesStatement = wire.Own(`select pg_catalog.format_type(u.oid, -1)
from pg_catalog.unnest($1::pg_catalog.oid[]) with ordinality u(oid, n) order by u.n`)

// travel says how the values of some columns get to the home shard.
type travel struct {
	elements []uint32 // the type in which each column travels
	formats  []int16
	casts    []string // the name of its own type, if that is another
}

// columnArrays collects rows, column by column.
type columnArrays struct {
	travel
	values [][]byte // the elements of each array
	rows   int
}

// with adds a column of a type that travels in binary.
func (t travel) with(oid uint32) travel {
	return travel{
		elements: append(slices.Clip(t.elements), oid),
		formats:  append(slices.Clip(t.formats), wire.BinaryFormat),
		casts:    append(slices.Clip(t.casts), ""),
	}
}

func (t travel) newArrays() *columnArrays {
	return &columnArrays{travel: t, values: make([][]byte, len(t.elements))}
}

// travelOf takes columns of the home shard.
func (x *Execution) travelOf(columns []wire.Column) (travel, error) {
	n := len(columns)
	a := travel{elements: make([]uint32, n), formats: make([]int16, n), casts: make([]string, n)}
	var others [][]byte
	for i, c := range columns {
		if a.elements[i], a.formats[i] = c.OID, wire.BinaryFormat; arrayOfType[c.OID] == 0 {
			a.elements[i], a.formats[i] = wire.OIDText, wire.TextFormat
			others = append(others, wire.Int4(c.OID))
		}
	}
	if others == nil {
		return a, nil
	}
	names, err := x.Sessions.Fetch(x.home, typeNamesStatement, wire.Array(wire.OIDOID, others))
	for i := 0; err == nil && i < n; i++ {
		if a.formats[i] == wire.TextFormat {
			a.casts[i], names = string(names[0][0]), names[1:]
		}
	}
	return a, err
}

func (a *columnArrays) add(row [][]byte) {
	for i, value := range row {
		a.values[i] = wire.AppendValue(a.values[i], value)
	}
	a.rows++
}

// take empties the arrays into parameters, and returns the select list that turns these into rows again.
func (a *columnArrays) take(into *wire.Arguments) string {
	list := make([]string, len(a.values))
	for i, element := range a.elements {
		array := make([]byte, 0, 20+len(a.values[i]))
		for _, n := range []uint32{1, 1, element, uint32(a.rows), 1} { // dimensions, flags, type, length, base
			array = binary.BigEndian.AppendUint32(array, n)
		}
		parameter := into.Add(arrayOfType[element], wire.BinaryFormat, append(array, a.values[i]...))
		list[i] = "pg_catalog.unnest(" + parameter + ")"
		if a.values[i] = a.values[i][:0]; a.casts[i] != "" {
			list[i] += "::" + a.casts[i]
		}
	}
	a.rows = 0
	return strings.Join(list, ", ")
}

// gather reads all rows of the parts, and then has the home shard finish the statement.
func (s *scattered) gather() error {
	parts, err := s.gatherParts()
	if err != nil {
		return err
	}
	// The first arm gives the columns their names and collations, also if it is never run.
	format := "select * from (%s) part where false union all select %s"
	if s.runsPartsInFinal(s.home) && slices.Contains(s.sessions, s.home) {
		format = "with part as materialized (%s) select * from part union all select %s"
	}
	args, rows := s.argumentsOn(s.home), 0
	s.fill.Parts = make([]string, len(parts))
	for i, arrays := range parts {
		rows += arrays.rows
		s.fill.Parts[i] = fmt.Sprintf(format, s.partSQL(i), arrays.take(&args))
	}
	var final string
	if s.prepared.Final != nil {
		final = string(s.prepared.Final.Append(nil, &s.fill))
	}
	if s.method == plan.Cursor {
		final = s.declaration(final)
	}
	r := request(s.commented(final), args, s.query.formats)
	if r.Fetch = s.fetch; s.method != plan.Cursor && rows <= genericRows {
		r.Statement = s.statementOf(r.Statement.SQL, args.Types)
	}
	if s.runsPartsInFinal(s.home) {
		r.Bound = s.openBarrier(s.home)
	}
	c, err := s.submit(s.home, r)
	if err == nil {
		err = s.Sessions.Wait(c.ready)
	}
	if err != nil {
		return err
	}
	s.columns, s.rows = c.columns, func() (wire.Message, error) { return s.next(c) }
	return nil
}

// gatherParts returns the rows of each part.
func (s *scattered) gatherParts() ([]*columnArrays, error) {
	parts := s.prepared.parts
	arrays, starts := make([]*columnArrays, len(parts)), make([]int, len(parts))
	start := min(len(parts)-1, 1) // after the part's number, if there is one
	for i, part := range parts {
		arrays[i], starts[i], start = part.travel.newArrays(), start, start+len(part.columns)
	}
	if len(s.parts) == 0 {
		return arrays, nil
	}
	var values [][]byte
	for rows, size := s.anyRow(s.parts), 0; ; {
		row, err := rows()
		if row == nil {
			return arrays, err
		}
		i, bytes := 0, wire.HeaderSize+2
		if values = row.Values(values[:0]); len(parts) > 1 {
			i = int(binary.BigEndian.Uint32(values[0]))
		}
		own := values[starts[i]:][:len(parts[i].columns)]
		for _, value := range own {
			bytes += 4 + len(value)
		}
		if size += bytes; size > maxGathered {
			return nil, errTooManyRows
		}
		if err := s.holdRows(bytes); err != nil {
			return nil, err
		}
		arrays[i].add(own)
	}
}
