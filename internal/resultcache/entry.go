package resultcache

import (
	"bytes"
	"encoding/binary"
	"time"

	"ringside/shard/keyspace"
)

// Prefix begins the key of a result, and that of its lease.
const Prefix = keyspace.Reserved + "result:"

// The entry of a result. Numbers are big-endian.
//
//	byte 0    'R'
//	byte 1    format version, 1
//	2..9      when it expires, in Unix milliseconds
//	10..13    how long the statement took, in microseconds
//	14..17    its rows
//	18..      the stamps, StampSize bytes for each token; then the server's messages
const (
	entryHead  = "R\x01"
	headerSize = 18

	// StampSize is the length of a token's value.
	StampSize = 16
	// MaxSize bounds the messages of a result, in bytes.
	MaxSize = 64 << 10
)

// Result is a decoded entry.
type Result struct {
	Messages []byte // as the client gets them
	Rows     int
	Took     time.Duration
	Expires  time.Time
}

// Append appends the entry of a result.
func (r Result) Append(dst, stamps []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, entryHead...), uint64(r.Expires.UnixMilli()))
	dst = binary.BigEndian.AppendUint32(dst, uint32(min(r.Took, time.Hour).Microseconds()))
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.Rows))
	return append(append(dst, stamps...), r.Messages...)
}

// Decode returns the result in an entry, which it aliases. It reports false unless the entry has these stamps.
func Decode(entry, stamps []byte) (Result, bool) {
	if len(entry) <= headerSize+len(stamps) || string(entry[:2]) != entryHead || !bytes.HasPrefix(entry[headerSize:], stamps) {
		return Result{}, false
	}
	return Result{
		Messages: entry[headerSize+len(stamps):],
		Rows:     int(binary.BigEndian.Uint32(entry[14:])),
		Took:     time.Duration(binary.BigEndian.Uint32(entry[10:])) * time.Microsecond,
		Expires:  time.UnixMilli(int64(binary.BigEndian.Uint64(entry[2:]))),
	}, true
}
