package point

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
	"ringside/shard/keyspace"
)

// FactsArgument returns the parameter of pgcatalog.PointFactsSQL.
func FactsArgument(p *syntax.Point) []byte {
	if p.Schema == "" {
		return []byte(syntax.Quote(p.Table))
	}
	return []byte(syntax.Quote(p.Schema, p.Table))
}

// facts are the answer to pgcatalog.PointFactsSQL.
type facts struct {
	OID                            uint32
	Table                          string
	Plain, Secured, OwnEquality    bool
	Schemas                        []string
	ServerEncoding, ClientEncoding string
	DateStyle, TimeZone            string
	Isolation, Messages            string
	Columns                        []column
	Uniques                        [][]int16 // the column numbers of each unique index
}

type column struct {
	Name            string
	Number          int16
	Type            uint32
	Readable, Loose bool
}

// Answers are what a shard has said of a statement, in one transaction of a session with the client's role and
// settings.
type Answers struct {
	Params []uint32 // of the ParameterDescription
	Fields []byte   // the body of the RowDescription
	Facts  []byte   // of pgcatalog.PointFactsSQL
}

// Description says how to answer a statement from a cached row. It is immutable.
type Description struct {
	// Refusal says why the statement has to go to the shard; empty: it need not.
	Refusal string

	params   []uint32
	keyTypes []uint32 // by Point.Columns
	columns  []string // all of the table
	fields   []byte
	results  []result
}

// result is one column of the answer.
type result struct {
	column   int // index in Description.columns
	oid      uint32
	encode   encoder
	formatAt int    // offset of its format code in Description.fields
	noText   string // why it can be sent in binary only
}

// Describe decides on a statement of which ks is a Candidate. table is that of ks, with its schema.
func Describe(p *syntax.Point, ks *keyspace.Keyspace, table string, a Answers) *Description {
	var f facts
	if json.Unmarshal(a.Facts, &f) != nil || f.Table != table {
		return &Description{Refusal: "the name does not stand for the table " + table}
	}
	d := &Description{params: a.Params, fields: a.Fields}
	d.columns = each.Map(f.Columns, func(c column) string { return c.Name })
	if d.Refusal = f.refusal(); d.Refusal == "" {
		d.Refusal = d.takeKey(p, ks, &f)
	}
	if d.Refusal == "" {
		d.Refusal = d.takeResults(&f)
	}
	if d.Refusal == "" && !usesAll(p, len(a.Params)) {
		d.Refusal = "a parameter is not used"
	}
	return d
}

// refusal returns what keeps every statement on the table in this session from the cache, or "".
func (f *facts) refusal() string {
	switch {
	case !f.Plain:
		return "the relation is no table, or other tables inherit from it"
	case f.Secured:
		return "the table has row security"
	case f.ServerEncoding != "UTF8" || f.ClientEncoding != "UTF8":
		return "the encoding is not UTF8"
	case f.OwnEquality || slices.Index(f.Schemas, "pg_catalog") > 0:
		return "the search path may hide a built-in operator or type"
	case f.Isolation == "serializable":
		return "the isolation level is SERIALIZABLE"
	case !slices.Contains([]string{"notice", "warning", "error"}, f.Messages):
		return "client_min_messages asks for the server's log"
	}
	return ""
}

func (d *Description) takeKey(p *syntax.Point, ks *keyspace.Keyspace, f *facts) (refusal string) {
	d.keyTypes = make([]uint32, len(p.Columns))
	var key []int16
	for _, field := range ks.Fields {
		at := slices.Index(d.columns, field.Name)
		switch {
		case at < 0 || familyOf(f.Columns[at].Type) != widest[field.Type] || f.Columns[at].Loose:
			return fmt.Sprintf("the type or collation of the key column %s is not supported", field.Name)
		case !f.Columns[at].Readable:
			return unreadable(field.Name)
		}
		d.keyTypes[slices.Index(p.Columns, field.Name)] = f.Columns[at].Type
		key = append(key, f.Columns[at].Number)
	}
	slices.Sort(key)
	isKey := func(unique []int16) bool { return slices.Equal(slices.Sorted(slices.Values(unique)), key) }
	if !slices.ContainsFunc(f.Uniques, isKey) {
		return "the key has no unique index"
	}
	if slices.ContainsFunc(p.Order, func(name string) bool { return !slices.Contains(p.Columns, name) }) {
		return "ORDER BY names a column outside the key"
	}
	return ""
}

func unreadable(column string) string { return "the role may not read the column " + column }

// takeResults reads the RowDescription, in which a domain has the OID of its base type, as it has that type's JSON.
func (d *Description) takeResults(f *facts) (refusal string) {
	const countSize, fieldSize = 2, 18 // after the name: table, column, type, size, modifier, format
	for at := countSize; at < len(d.fields); at += fieldSize {
		name, field, _ := bytes.Cut(d.fields[at:], []byte{0})
		if at += len(name) + 1; len(field) < fieldSize {
			return "the shard's description is malformed"
		}
		number := int16(binary.BigEndian.Uint16(field[4:]))
		r := result{
			column: slices.IndexFunc(f.Columns, func(c column) bool { return c.Number == number }),
			oid:    binary.BigEndian.Uint32(field[6:]), formatAt: at + fieldSize - 2,
		}
		switch r.encode, r.noText = encoderOf(r.oid), f.noText(r.oid); {
		case binary.BigEndian.Uint32(field) != f.OID || r.column < 0:
			return fmt.Sprintf("%s is no ordinary column", name)
		case !f.Columns[r.column].Readable:
			return unreadable(d.columns[r.column])
		case r.encode == nil:
			return fmt.Sprintf("the type of the column %s is not supported", d.columns[r.column])
		}
		d.results = append(d.results, r)
	}
	return ""
}

// noText returns why the session prints a type in another way than the encoders do, or "".
func (f *facts) noText(oid uint32) string {
	switch isUTC := slices.Contains([]string{"UTC", "Etc/UTC", "GMT", "Etc/GMT"}, f.TimeZone); {
	case (oid == bind.OIDDate || oid == bind.OIDTimestamp || oid == bind.OIDTimestamptz) &&
		!strings.HasPrefix(f.DateStyle, "ISO"):
		return "DateStyle is not ISO"
	case oid == bind.OIDTimestamptz && !isUTC:
		return "TimeZone is not UTC"
	}
	return ""
}

// usesAll reports whether Check reads each of so many parameters. A server would reject a bad value in any.
func usesAll(p *syntax.Point, params int) bool {
	values := slices.Clone(p.Values)
	for _, pair := range p.Constants {
		values = append(values, pair[:]...)
	}
	for _, v := range []*syntax.Value{p.Limit, p.Offset} {
		if v != nil {
			values = append(values, *v)
		}
	}
	for n := 1; n <= params; n++ {
		if !slices.ContainsFunc(values, func(v syntax.Value) bool { return v.Param == n }) {
			return false
		}
	}
	return true
}
