package point

import (
	"ringside/internal/sql/bind"
	"ringside/shard/keyspace"
)

// widest is, by the type of a key's field, the column type that has all its values.
var widest = [...]uint32{keyspace.Text: bind.OIDText, keyspace.Int: bind.OIDInt8, keyspace.UUID: bind.OIDUUID}

// familyOf returns the widest type whose values compare like those of a type, or 0 if no key has that type.
func familyOf(oid uint32) uint32 {
	switch oid {
	case bind.OIDInt2, bind.OIDInt4, bind.OIDInt8:
		return bind.OIDInt8
	case bind.OIDText, bind.OIDVarchar:
		return bind.OIDText
	case bind.OIDUUID:
		return bind.OIDUUID
	}
	return 0
}

// sizeOf returns the bytes of an integer type.
func sizeOf(oid uint32) int {
	switch oid {
	case bind.OIDInt2:
		return 2
	case bind.OIDInt4:
		return 4
	}
	return 8
}

// fits reports whether n is a value of an integer type. Any other type counts as bigint.
func fits(n int64, oid uint32) bool {
	unused := 64 - 8*sizeOf(oid)
	return n<<unused>>unused == n
}

// parseInt reads an integer that is written as PostgreSQL prints it.
func parseInt(text []byte) (n int64, ok bool) {
	const maxDigits = 19
	negative := len(text) > 0 && text[0] == '-'
	if negative {
		text = text[1:]
	}
	if len(text) == 0 || len(text) > maxDigits || text[0] == '0' && (negative || len(text) > 1) {
		return 0, false
	}
	for _, c := range text {
		if !isDigit(c) {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	if negative {
		n = -n
	}
	return n, n < 0 == negative // 19 digits overflow only into the sign
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
