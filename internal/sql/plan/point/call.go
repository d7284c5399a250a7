package point

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"slices"
	"strconv"
	"unicode/utf8"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
	"ringside/shard/keyspace"
)

// binaryFormat is the code of the binary format in Bind. That of text is 0.
const binaryFormat = 1

// Call is one execution of a statement. Set its fields before each use; it reuses its memory.
type Call struct {
	Point   *syntax.Point
	Text    *syntax.Scanned
	Params  *bind.Params
	Formats []int16 // of the results, as in Bind

	buf     []byte
	values  [][]byte
	members []keyspace.Member
}

// Key appends the key of the row to dst. It fails if no key names the row, or a value has an unusual spelling. The
// key counts only if Check passes, which knows the types.
func (c *Call) Key(dst []byte, ks *keyspace.Keyspace) (key []byte, ok bool) {
	c.buf, c.values = c.buf[:0], c.values[:0]
	for _, f := range ks.Fields {
		start := len(c.buf)
		if !c.read(c.Point.Values[slices.Index(c.Point.Columns, f.Name)], widest[f.Type], nil) {
			return dst, false
		}
		c.values = append(c.values, c.buf[start:])
	}
	return ks.AppendKey(dst, c.values)
}

// Check returns why this execution has to go to the shard, or "" if its answer is the row of Key.
func (c *Call) Check(d *Description) (why string) {
	p := c.Point
	switch {
	case d.Refusal != "":
		return d.Refusal
	case len(c.Params.Values) != len(d.params) || !knownFormats(c.Params.Formats, len(d.params)) ||
		!knownFormats(c.Formats, len(d.results)):
		return "the parameters or formats do not fit the statement"
	}
	for i, v := range p.Values {
		if !c.read(v, d.keyTypes[i], d.params) {
			return "a value of the key has another type than its column, or is out of range"
		}
	}
	for _, pair := range p.Constants {
		a, aOK := c.integer(pair[0], bind.OIDInt2, d.params)
		if b, bOK := c.integer(pair[1], bind.OIDInt2, d.params); !aOK || !bOK || a != b {
			return "a condition is not known to be true"
		}
	}
	if p.Limit != nil {
		if n, ok := c.integer(*p.Limit, bind.OIDInt8, d.params); !ok || n < 1 {
			return "LIMIT is not a positive integer"
		}
	}
	if p.Offset != nil {
		if n, ok := c.integer(*p.Offset, bind.OIDInt8, d.params); !ok || n != 0 {
			return "OFFSET is not 0"
		}
	}
	for i, r := range d.results {
		if r.noText != "" && formatAt(c.Formats, i) != binaryFormat {
			return r.noText
		}
	}
	return ""
}

func knownFormats(formats []int16, count int) bool {
	return (len(formats) <= 1 || len(formats) == count) &&
		!slices.ContainsFunc(formats, func(f int16) bool { return f != 0 && f != binaryFormat })
}

func formatAt(formats []int16, i int) int16 {
	if len(formats) == 0 {
		return 0
	}
	return formats[min(i, len(formats)-1)]
}

// input is a value as the client has sent it.
type input struct {
	data   []byte
	oid    uint32 // 0 for a parameter whose type is not known yet
	binary bool
}

// input returns a value that is compared with a column of the type context. types are those of the parameters, or nil.
// It fails for NULL, and unless all types on the way are of the column's family.
func (c *Call) input(v syntax.Value, context uint32, types []uint32) (in input, ok bool) {
	if v.Param == 0 {
		in, ok = c.literal(v, cmp.Or(v.Cast, context))
	} else if i := v.Param - 1; i < len(c.Params.Values) {
		in = input{data: c.Params.Values[i], binary: formatAt(c.Params.Formats, i) == binaryFormat}
		if ok = in.data != nil; types != nil {
			in.oid = types[i]
		}
	}
	family := familyOf(context)
	return in, ok && familyOf(cmp.Or(in.oid, context)) == family && familyOf(cmp.Or(v.Cast, context)) == family
}

// literal knows integers, and strings in plain quotes, which take the type context.
func (c *Call) literal(v syntax.Value, context uint32) (input, bool) {
	l := c.Text.Literals[v.Literal]
	text := c.Text.Text[l.Start:l.End]
	switch {
	case l.Kind == syntax.IntegerLiteral && v.Negative:
		return input{data: append([]byte{'-'}, text...), oid: bind.OIDInt8}, true
	case l.Kind == syntax.IntegerLiteral:
		return input{data: text, oid: bind.OIDInt8}, true
	case l.Kind != syntax.StringLiteral || v.Negative || len(text) < 2 || text[len(text)-1] != '\'':
		return input{}, false
	}
	text = text[1 : len(text)-1]
	quotes := bytes.Count(text, []byte("'"))
	if quotes == 0 {
		return input{data: text, oid: context}, true
	}
	paired := quotes == 2*bytes.Count(text, []byte("''")) // a single one continues the string on another line
	return input{data: bytes.ReplaceAll(text, []byte("''"), []byte("'")), oid: context}, paired
}

// read appends the canonical text of a value to buf. The arguments are as for input.
func (c *Call) read(v syntax.Value, context uint32, types []uint32) bool {
	if familyOf(context) == bind.OIDInt8 {
		n, ok := c.integer(v, context, types)
		c.buf = strconv.AppendInt(c.buf, n, 10)
		return ok
	}
	in, ok := c.input(v, context, types)
	switch {
	case !ok:
		return false
	case context != bind.OIDUUID:
		c.buf = append(c.buf, in.data...)
		return utf8.Valid(in.data) && bytes.IndexByte(in.data, 0) < 0
	case !in.binary:
		id, ok := parseUUID(in.data)
		c.buf = appendUUID(c.buf, id)
		return ok
	case len(in.data) != uuidSize:
		return false
	}
	c.buf = appendUUID(c.buf, [uuidSize]byte(in.data))
	return true
}

func (c *Call) integer(v syntax.Value, context uint32, types []uint32) (n int64, ok bool) {
	in, ok := c.input(v, context, types)
	switch size := len(in.data); {
	case !ok:
	case !in.binary:
		n, ok = parseInt(in.data)
	case size == sizeOf(in.oid), in.oid == 0 && (size == 2 || size == 4):
		n = int64(int8(in.data[0]))
		for _, b := range in.data[1:] {
			n = n<<8 | int64(b)
		}
	default:
		ok = false
	}
	return n, ok && fits(n, in.oid) && fits(n, v.Cast)
}

const uuidSize = 16

// parseUUID reads 32 digits, with the four usual hyphens or none.
func parseUUID(text []byte) (id [uuidSize]byte, ok bool) {
	var space [2 * uuidSize]byte
	if len(text) == len(space)+4 && text[8] == '-' && text[13] == '-' && text[18] == '-' && text[23] == '-' {
		digits := append(append(append(space[:0], text[:8]...), text[9:13]...), text[14:18]...)
		text = append(append(digits, text[19:23]...), text[24:]...)
	}
	if len(text) != len(space) {
		return id, false
	}
	_, err := hex.Decode(id[:], text)
	return id, err == nil
}

func appendUUID(dst []byte, id [uuidSize]byte) []byte {
	dst = hex.AppendEncode(dst, id[:4])
	for _, group := range [...][]byte{id[4:6], id[6:8], id[8:10], id[10:]} {
		dst = hex.AppendEncode(append(dst, '-'), group)
	}
	return dst
}
