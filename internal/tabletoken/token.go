package tabletoken

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"

	"ringside/ring"
	"ringside/shard/keyspace"
)

// ID identifies a token. It is ASCII, so it reads the same in every encoding.
type ID string

// IDLength is the length of every ID.
const IDLength = 16

// Catalog is the token that DDL ends, and on which every result depends.
const Catalog ID = "system_catalogs_"

// Prefix begins the key of every token. No keyspace and no plain key may begin so.
const Prefix = keyspace.Reserved + "token:"

// The names by which a shard tells of a changed table. sql/46-token.sql of package origin has them too.
const (
	// Trigger is on each cached table and its partitions. Its argument is the table's ID.
	Trigger = "ringside_report_any_change"
	// NoticeCode is the SQLSTATE of the notice to a sidecar's session. Its message is the ID.
	NoticeCode = "RS106"
	// MessagePrefix is that of the message in the write-ahead log. Its content is the ID.
	MessagePrefix = "ringside_token"
)

// Of returns the ID of a table, which is named as schema.table, unquoted.
func Of(table string) ID {
	sum := sha256.Sum256([]byte(table))
	return ID(hex.EncodeToString(sum[:IDLength/2]))
}

// space stands for the keyspace of all tokens. No configured keyspace can have its name.
var space = &keyspace.Keyspace{Name: Prefix, Table: Prefix}

// Key returns the key of the token.
func (id ID) Key() keyspace.Key {
	text := []byte(Prefix + id)
	return keyspace.Key{Keyspace: space, Text: text, CacheVnode: ring.NewHasher().Vnode(text), Home: true}
}

// Is reports whether ks is that of a token's key.
func Is(ks *keyspace.Keyspace) bool { return ks == space }

// Parse returns the ID in the text of a key, and whether that is a token's.
func Parse(text []byte) (ID, bool) {
	id, ok := bytes.CutPrefix(text, []byte(Prefix))
	return ID(id), ok
}
