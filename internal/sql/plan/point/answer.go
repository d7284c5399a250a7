package point

import (
	"encoding/binary"
	"math"

	"ringside/shard/keyspace"
)

// Columns appends the RowDescription message. Check must have passed.
func (c *Call) Columns(dst []byte, d *Description) []byte {
	dst = binary.BigEndian.AppendUint32(append(dst, 'T'), uint32(4+len(d.fields)))
	start := len(dst)
	dst = append(dst, d.fields...)
	for i, r := range d.results {
		binary.BigEndian.PutUint16(dst[start+r.formatAt:], uint16(formatAt(c.Formats, i)))
	}
	return dst
}

// Row appends the DataRow message for the JSON of a cached row. Check must have passed. It fails for a value that it
// cannot reproduce, and for a row that was cached under other columns than the description has.
func (c *Call) Row(dst []byte, d *Description, body []byte) (message []byte, ok bool) {
	var err error
	if c.members, err = keyspace.Members(c.members[:0], body); err != nil || len(c.members) != len(d.columns) {
		return dst, false
	}
	for i, name := range d.columns {
		if string(c.members[i].Name) != name {
			return dst, false
		}
	}
	message = binary.BigEndian.AppendUint16(append(dst, 'D', 0, 0, 0, 0), uint16(len(d.results)))
	for i, r := range d.results {
		at, m := len(message), &c.members[r.column]
		if message = binary.BigEndian.AppendUint32(message, math.MaxUint32); m.IsNull() {
			continue
		}
		if message, ok = r.encode(message, m, r.oid, formatAt(c.Formats, i) == binaryFormat); !ok {
			return dst, false
		}
		binary.BigEndian.PutUint32(message[at:], uint32(len(message)-at-4))
	}
	binary.BigEndian.PutUint32(message[len(dst)+1:], uint32(len(message)-len(dst)-1))
	return message, true
}
