package point

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/shard/keyspace"
)

// encoder appends a value that is not NULL as the output or send function of the type would. It fails for JSON that
// the type does not have, and for values that it leaves to the shard.
type encoder func(dst []byte, m *keyspace.Member, oid uint32, inBinary bool) ([]byte, bool)

// encoderOf returns nil for a type that is not supported.
func encoderOf(oid uint32) encoder {
	switch oid {
	case bind.OIDInt2, bind.OIDInt4, bind.OIDInt8:
		return encodeInteger
	case bind.OIDText, bind.OIDVarchar, bind.OIDBpchar:
		return encodeText
	case bind.OIDBool:
		return encodeBool
	case bind.OIDUUID:
		return encodeUUID
	case bind.OIDNumeric:
		return encodeNumeric
	case bind.OIDDate, bind.OIDTimestamp, bind.OIDTimestamptz:
		return encodeTime
	}
	return nil
}

func encodeInteger(dst []byte, m *keyspace.Member, oid uint32, inBinary bool) ([]byte, bool) {
	n, ok := parseInt(m.Text)
	if ok = ok && !m.String && fits(n, oid); inBinary {
		return appendInteger(dst, n, sizeOf(oid)), ok
	}
	return append(dst, m.Text...), ok
}

func appendInteger(dst []byte, n int64, size int) []byte {
	var all [8]byte
	binary.BigEndian.PutUint64(all[:], uint64(n))
	return append(dst, all[len(all)-size:]...)
}

func encodeText(dst []byte, m *keyspace.Member, _ uint32, _ bool) ([]byte, bool) {
	return append(dst, m.Text...), m.String
}

func encodeBool(dst []byte, m *keyspace.Member, _ uint32, inBinary bool) ([]byte, bool) {
	switch {
	case m.String || m.Text[0] != 't' && m.Text[0] != 'f':
		return dst, false
	case !inBinary:
		return append(dst, m.Text[0]), true
	case m.Text[0] == 't':
		return append(dst, 1), true
	}
	return append(dst, 0), true
}

func encodeUUID(dst []byte, m *keyspace.Member, _ uint32, inBinary bool) ([]byte, bool) {
	id, ok := parseUUID(m.Text)
	if ok = ok && m.String; inBinary {
		return append(dst, id[:]...), ok
	}
	return appendUUID(dst, id), ok
}

// encodeNumeric relies on row_to_json, which writes a number with its scale, and quotes what is no number.
func encodeNumeric(dst []byte, m *keyspace.Member, _ uint32, inBinary bool) ([]byte, bool) {
	if m.String {
		special := string(m.Text) == "NaN" || string(m.Text) == "Infinity" || string(m.Text) == "-Infinity"
		return append(dst, m.Text...), special && !inBinary
	}
	digits, negative := bytes.CutPrefix(m.Text, []byte("-"))
	whole, fraction, _ := bytes.Cut(digits, []byte("."))
	switch {
	case !allDigits(whole) || !allDigits(fraction):
		return dst, false
	case inBinary:
		return appendNumeric(dst, whole, fraction, negative), true
	}
	return append(dst, m.Text...), true
}

func allDigits(text []byte) bool {
	return !slices.ContainsFunc(text, func(c byte) bool { return !isDigit(c) })
}

// appendNumeric appends four words (the number of digits, the weight of the first, the sign and the scale), and then
// the digits in base 10,000 without zeros at either end.
func appendNumeric(dst, whole, fraction []byte, negative bool) []byte {
	const group, header, minus = 4, 8, 0x4000
	start := len(dst)
	dst = append(dst, make([]byte, header)...)
	groups := (len(whole) + group - 1) / group
	weight, end := groups-1, len(dst)
	for first := -groups * group; first < len(fraction); first += group { // positions count from the point
		var digit uint16
		for at := first; at < first+group; at++ {
			if digit *= 10; at < 0 && -at <= len(whole) {
				digit += uint16(whole[len(whole)+at] - '0')
			} else if at >= 0 && at < len(fraction) {
				digit += uint16(fraction[at] - '0')
			}
		}
		if digit == 0 && len(dst) == start+header {
			weight--
		} else if dst = binary.BigEndian.AppendUint16(dst, digit); digit != 0 {
			end = len(dst)
		}
	}
	if count := (end - start - header) / 2; count > 0 {
		binary.BigEndian.PutUint16(dst[start:], uint16(count))
		binary.BigEndian.PutUint16(dst[start+2:], uint16(weight))
		if negative {
			binary.BigEndian.PutUint16(dst[start+4:], minus)
		}
	}
	binary.BigEndian.PutUint16(dst[start+6:], uint16(len(fraction)))
	return dst[:end]
}

// encodeTime knows the infinities and the years 1 to 9999. Rows are loaded with the time zone UTC.
func encodeTime(dst []byte, m *keyspace.Member, oid uint32, inBinary bool) ([]byte, bool) {
	const postgresEpoch, secondsPerDay = 946_684_800, 86_400
	text, layout, size, ok := m.Text, "2006-01-02T15:04:05", 8, m.String
	if oid == bind.OIDDate {
		layout, size = time.DateOnly, 4
	}
	if string(text) == "infinity" || string(text) == "-infinity" {
		n := int64(math.MaxInt64) >> (64 - 8*size)
		if !inBinary {
			return append(dst, text...), ok
		} else if text[0] == '-' {
			n = ^n
		}
		return appendInteger(dst, n, size), ok
	}
	if oid == bind.OIDTimestamptz && ok {
		text, ok = bytes.CutSuffix(text, []byte("+00:00"))
	}
	t, err := time.Parse(layout, string(text))
	switch {
	case !ok || err != nil:
		return dst, false
	case inBinary && oid == bind.OIDDate:
		return appendInteger(dst, (t.Unix()-postgresEpoch)/secondsPerDay, size), true
	case inBinary:
		return appendInteger(dst, t.UnixMicro()-postgresEpoch*1e6, size), true
	case oid == bind.OIDDate:
		return append(dst, text...), true
	}
	dst = append(append(append(dst, text[:len(time.DateOnly)]...), ' '), text[len(time.DateOnly)+1:]...)
	if oid == bind.OIDTimestamptz {
		dst = append(dst, "+00"...)
	}
	return dst, true
}
