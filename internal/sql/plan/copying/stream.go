package copying

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"

	"ringside/internal/sql/syntax"
)

const stateOutOfRange = "22003"

// Stream is the data of COPY FROM for one shard. Its lines end in LF, whatever the client's do. In the binary format it
// has no trailer, which a server does not ask for.
type Stream struct {
	// Data is what has not been sent. The caller empties it.
	Data []byte

	load  *Load
	eol   lineEnd // as far as the shard can tell
	lines lineMap
}

// NewStream returns an empty Stream.
func NewStream(l *Load) *Stream { return &Stream{load: l} }

// Add appends a row. ids are its values for Load.Drawn; a header has none.
func (s *Stream) Add(row *Row, ids []int64) error {
	f := &s.load.Format
	if f.Binary {
		return s.addBinary(row, ids)
	}
	for i, c := range s.load.Drawn {
		if row.Kind == Header {
			s.Data = f.appendName(s.Data, c.Name)
		} else {
			s.Data = strconv.AppendInt(s.Data, ids[i], 10)
		}
		s.Data = append(s.Data, f.Delimiter)
	}
	s.Data = append(s.Data, row.Bytes...)
	if !row.unterminated { // a line end would change the meaning of a last backslash
		s.Data = append(s.Data, '\n')
	}
	lines := 1
	if f.CSV {
		lines += bytes.Count(row.Bytes, []byte{s.eol.countedInQuotes()})
	}
	s.eol = lf
	s.lines.add(lines, row.Line)
	return nil
}

func (s *Stream) addBinary(row *Row, ids []int64) error {
	if row.Kind == Header {
		s.Data = append(s.Data, row.Bytes...)
		return nil
	}
	s.Data = binary.BigEndian.AppendUint16(s.Data, uint16(int16At(row.Bytes, 0)+len(ids)))
	for i, id := range ids {
		c := &s.load.Drawn[i]
		size := integerSize(c.Type)
		if unused := 64 - 8*size; id<<unused>>unused != id {
			return &syntax.Error{Code: stateOutOfRange,
				Message: fmt.Sprintf("the id %d is out of range for column %s", id, c.Name)}
		}
		var word [8]byte
		binary.BigEndian.PutUint64(word[:], uint64(id))
		s.Data = append(binary.BigEndian.AppendUint32(s.Data, uint32(size)), word[8-size:]...)
	}
	s.Data = append(s.Data, row.Bytes[2:]...)
	s.lines.add(1, row.Line)
	return nil
}

// appendName appends a field of a header line, whatever characters the name has.
func (f *Format) appendName(dst []byte, name string) []byte {
	if f.CSV {
		return f.appendQuoted(dst, []byte(name))
	}
	for _, c := range []byte(name) {
		dst = append(dst, '\\', '0'+c>>6, '0'+c>>3&7, '0'+c&7)
	}
	return dst
}
