package copying

import "encoding/binary"

const (
	// signature begins the binary format. Two words follow: flags, and the length of an extension.
	signature  = "PGCOPY\n\xff\r\n\x00"
	headerSize = len(signature) + 4 + 4
	// Trailer ends the binary format. It stands where the next row would have its number of fields.
	Trailer = "\xff\xff"
)

func int16At(b []byte, at int) int { return int(int16(binary.BigEndian.Uint16(b[at:]))) }
func int32At(b []byte, at int) int { return int(int32(binary.BigEndian.Uint32(b[at:]))) }

// nextBinary scans from s.pos, which is at the beginning of a row or of a field, and may lie beyond the data so far.
//
// A row after which no other can be found, because it is malformed or cut short, is returned as the last one, with all
// the data that is at hand. The shard that gets it says what is wrong.
func (s *Splitter) nextBinary(row *Row) (bool, error) {
	switch {
	case s.done && s.fieldsLeft == afterTrailer && s.start < len(s.buf):
		return false, badFormat("", "received copy data after EOF marker")
	case s.done:
		s.start, s.pos = len(s.buf), len(s.buf)
		return false, nil
	case s.header:
		return s.binaryHeader(row), nil
	case s.pos == s.start:
		if len(s.buf)-s.start < 2 {
			return false, nil // a server takes the end of the data for a trailer here
		}
		s.line++
		if s.fieldsLeft, s.pos = int16At(s.buf, s.pos), s.pos+2; s.fieldsLeft == afterTrailer {
			s.done, s.start = true, s.pos
			return s.nextBinary(row)
		}
		if s.fieldsLeft != s.format.Fields {
			return s.malformed(row), nil
		}
	}
	for ; s.fieldsLeft > 0 && s.pos+4 <= len(s.buf); s.fieldsLeft-- {
		size := int32At(s.buf, s.pos)
		if size < -1 {
			return s.malformed(row), nil
		}
		s.pos += 4 + max(size, 0)
	}
	if s.fieldsLeft > 0 || s.pos > len(s.buf) {
		return s.closed && s.malformed(row), nil
	}
	s.emit(row, s.pos, s.pos)
	return true, nil
}

// afterTrailer is the trailer as a number of fields.
const afterTrailer = -1

func (s *Splitter) binaryHeader(row *Row) bool {
	if len(s.buf) < headerSize {
		return s.closed && s.malformed(row)
	}
	switch extension := int32At(s.buf, headerSize-4); {
	case string(s.buf[:len(signature)]) != signature || extension < 0:
		return s.malformed(row)
	case len(s.buf) < headerSize+extension:
		return s.closed && s.malformed(row)
	default:
		s.emit(row, headerSize+extension, headerSize+extension)
		return true
	}
}

func (s *Splitter) malformed(row *Row) bool {
	s.done, s.fieldsLeft = true, 0
	s.emit(row, len(s.buf), len(s.buf))
	return true
}

// binaryField implements Field for the binary format.
func binaryField(row []byte, index int) []byte {
	for at := 2; at+4 <= len(row); index-- {
		size := int32At(row, at)
		end := at + 4 + max(size, 0)
		if end > len(row) || index == 0 && size < 0 {
			break
		}
		if index == 0 {
			return row[at+4 : end]
		}
		at = end
	}
	return nil
}
