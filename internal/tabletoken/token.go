package tabletoken

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/enrolment"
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
	// ReplicaTrigger is the row trigger that does the work of Trigger in an apply worker of logical replication.
	ReplicaTrigger = "ringside_report_replica_change"
	// ValuesTriggerPattern is a pattern for LIKE that matches the row trigger of a keyed table.
	ValuesTriggerPattern = "ringside_report_%_values"
	// NoticeCode is the SQLSTATE of the notice to a sidecar's session. Its message is one or more IDs.
	NoticeCode = "RS106"
	// MessagePrefix is that of the message in the write-ahead log. So is its content.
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
	k := keyspace.Key{Keyspace: space, Text: text, Home: true}
	if id.IsValue() {
		vnode, _ := strconv.ParseUint(string(id[:4]), 16, 16) // no reader uses a token that has other characters
		k.CacheVnode = uint16(vnode)
	} else {
		k.CacheVnode = ring.NewHasher().Vnode(text)
	}
	return k
}

// At returns a key without a text that is placed as a token of that vnode is. It stands for a result.
func At(vnode uint16) keyspace.Key {
	return keyspace.Key{Keyspace: space, CacheVnode: vnode, Home: true}
}

// Split returns the IDs in a notice or in a message of the log; none unless it is made of whole ones.
func Split(message []byte) (ids []ID) {
	if len(message)%IDLength != 0 {
		return nil
	}
	for id := range slices.Chunk(message, IDLength) {
		ids = append(ids, ID(id))
	}
	return ids
}

// TriggerArguments returns those of a table's row trigger, with spaces between; none if it is unkeyed.
func (id ID) TriggerArguments(k enrolment.Keying) string {
	if k.Columns == "" {
		return ""
	}
	own := id
	if k.Only {
		own = ""
	}
	arguments := []string{"ringside.rows_" + string(id), string(id.Bulk() + id), string(own), string(k.Columns)}
	for _, name := range k.Columns.Names() {
		arguments = append(arguments, string(id.Column(name)))
	}
	return strings.Join(arguments, " ")
}

// Is reports whether ks is that of a token's key.
func Is(ks *keyspace.Keyspace) bool { return ks == space }

// Parse returns the ID in the text of a key, and whether that is a token's.
func Parse(text []byte) (ID, bool) {
	id, ok := bytes.CutPrefix(text, []byte(Prefix))
	return ID(id), ok
}
