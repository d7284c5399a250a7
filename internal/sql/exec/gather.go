package exec

import (
	"encoding/binary"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file brings the rows of several shards to the home shard, as array parameters. A server then does what needs
// its types and collations.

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

// typeNamesStatement also says whether the session writes every value in a form that reads back the same.
var typeNamesStatement = wire.Own(`select pg_catalog.format_type(t.oid, -1),
pg_catalog.current_setting('DateStyle') like 'ISO%' and pg_catalog.current_setting('extra_float_digits')::pg_catalog.int4 > 0,
` + pgcatalog.UsersTextCastSQL + `
from pg_catalog.unnest($1::pg_catalog.oid[]) with ordinality t(oid, n) order by t.n`)

// travel says how the values of some columns get to the home shard.
type travel struct {
	elements []uint32 // the type in which each column travels
	formats  []int16
	casts    []string // what it is cast to, which ends with its own type, if that is another
	suffixes []string // what follows each value in a select list; nil: nothing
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

func (t travel) hasText() bool { return slices.Contains(t.formats, wire.TextFormat) }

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
	if err == nil && x.stores && !wire.IsTrue(names[0][1]) {
		err = sqlerr.Refuse(sqlerr.NotSupported, "Set DateStyle to ISO, and extra_float_digits to 1.",
			"a write on several shards passes values of type %s as text, which this session would not read back exactly",
			names[0][0])
	}
	for i := 0; err == nil && i < n; i++ {
		if a.formats[i] == wire.TextFormat {
			if a.casts[i] = string(names[0][0]); wire.IsTrue(names[0][2]) {
				a.casts[i] = "pg_catalog.varchar::" + a.casts[i] // which evades the user's cast
			}
			names = names[1:]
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

// addTo adds the arrays to some parameters, and returns the select list that turns these into rows again.
func (a *columnArrays) addTo(into *wire.Arguments) string {
	return a.selectList(func(column int, arrayType uint32) string {
		return "pg_catalog.unnest(" + into.Add(arrayType, wire.BinaryFormat, a.array(column)) + ")"
	})
}

// selectList returns the select list of the rows. elements returns the call that gives the values of a column.
func (t travel) selectList(elements func(column int, arrayType uint32) string) string {
	list := make([]string, len(t.elements))
	for i, element := range t.elements {
		list[i] = elements(i, arrayOfType[element])
		if t.casts[i] != "" {
			list[i] += "::" + t.casts[i]
		}
		if t.suffixes != nil {
			list[i] += t.suffixes[i]
		}
	}
	return strings.Join(list, ", ")
}

// array returns a column in the binary form of an array.
func (a *columnArrays) array(column int) []byte {
	array := make([]byte, 0, 20+len(a.values[column]))
	for _, n := range []uint32{1, 1, a.elements[column], uint32(a.rows), 1} { // dimensions, flags, type, length, base
		array = binary.BigEndian.AppendUint32(array, n)
	}
	return append(array, a.values[column]...)
}

// take is addTo that empties the arrays.
func (a *columnArrays) take(into *wire.Arguments) string {
	list := a.addTo(into)
	for i := range a.values {
		a.values[i] = a.values[i][:0]
	}
	a.rows = 0
	return list
}

// collector sorts the rows of some queries, which unite has made one if they are several, into arrays.
type collector struct {
	x      *Execution
	arrays []*columnArrays
	values [][]byte
	size   int
}

func (x *Execution) newCollector(parts []partColumns) *collector {
	c := &collector{x: x}
	for _, part := range parts {
		c.arrays = append(c.arrays, part.travel.newArrays())
	}
	return c
}

// travelFormats returns those in which a collector takes its rows.
func travelFormats(parts []partColumns) (formats []int16) {
	if len(parts) > 1 {
		formats = []int16{wire.BinaryFormat}
	}
	for _, part := range parts {
		formats = append(formats, part.travel.formats...)
	}
	return formats
}

func (c *collector) add(row wire.Message) error {
	c.values = row.Values(c.values[:0])
	own, arrays := c.values, c.arrays
	if len(arrays) > 1 {
		number := binary.BigEndian.Uint32(own[0])
		own = own[1:]
		for _, before := range arrays[:number] {
			own = own[len(before.values):]
		}
		arrays = arrays[number:]
	}
	own = own[:len(arrays[0].values)]
	bytes := wire.HeaderSize + 2
	for _, value := range own {
		bytes += 4 + len(value)
	}
	if c.size += bytes; c.size > maxGathered {
		return errTooManyRows
	}
	arrays[0].add(own)
	return c.x.holdRows(bytes)
}

// gatherParts returns the rows of each part.
func (s *scattered) gatherParts() ([]*columnArrays, error) {
	c := s.newCollector(s.prepared.parts)
	if len(s.parts) == 0 {
		return c.arrays, nil
	}
	for rows := s.anyRow(s.parts); ; {
		row, err := rows()
		if row == nil {
			return c.arrays, err
		}
		if err := c.add(row); err != nil {
			return nil, err
		}
	}
}
