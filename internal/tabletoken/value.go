package tabletoken

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"

	"ringside/shard/keyspace"
)

// The ID of a value's token. sql/46-values.sql of package origin makes it too.
//
//	0..7    the SHA-256 of the value's text, in hexadecimal; its first half is the vnode
//	8       '='
//	9..13   the table
//	14..15  the column
//
// That of a bulk token has '*' in the places of the value and the column. A collision in any part costs only misses.
const (
	valueEnd = 8
	tableEnd = 14
)

// Column is the second half of the IDs of one column's values.
type Column string

// Column returns a column of the table that has this ID.
func (id ID) Column(name string) Column {
	sum := sha256.Sum256([]byte(name))
	return Column(id.tablePart() + base64.RawURLEncoding.EncodeToString(sum[:])[:IDLength-tableEnd])
}

// ColumnOfValue returns the column of a value's token.
func (id ID) ColumnOfValue() Column { return Column(id[valueEnd:]) }

func (id ID) tablePart() string {
	if id.isKeyed() {
		return string(id[valueEnd:tableEnd])
	}
	sum := sha256.Sum256([]byte(id))
	return "=" + base64.RawURLEncoding.EncodeToString(sum[:])[:tableEnd-valueEnd-1]
}

// Bulk returns the bulk token of the table that this token belongs to.
func (id ID) Bulk() ID { return ID("********" + id.tablePart() + "**") }

func (id ID) isKeyed() bool { return len(id) == IDLength && id[valueEnd] == '=' }

// IsValue reports whether the token is that of a value.
func (id ID) IsValue() bool { return id.isKeyed() && id[0] != '*' }

// IsBulk reports whether the token is a table's bulk token.
func (id ID) IsBulk() bool { return id.isKeyed() && id[0] == '*' }

// Of returns the ID of a value, which is given as the server prints it, in UTF-8.
func (c Column) Of(value []byte) ID { return ID(c.Key(nil, value).Text[len(Prefix):]) }

// Key is Of(value).Key(), with its text in the memory of buf. The value alone gives the vnode, so the tokens of one
// tenant share a cache server, whatever their tables are.
func (c Column) Key(buf, value []byte) keyspace.Key {
	sum := sha256.Sum256(value)
	text := append(buf[:0], Prefix...)
	text = hex.AppendEncode(text, sum[:valueEnd/2])
	text = append(text, c...)
	return keyspace.Key{Keyspace: space, Text: text, CacheVnode: binary.BigEndian.Uint16(sum[:]), Home: true}
}

// HasCopies reports whether a key is that of a token which, in format 4, has a copy on every cache server.
func HasCopies(k *keyspace.Key) bool { return Is(k.Keyspace) && !ID(k.Text[len(Prefix):]).IsValue() }
