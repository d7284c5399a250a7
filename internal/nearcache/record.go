package nearcache

import (
	"encoding/binary"
	"time"
)

// State is what a Copy says of its key.
type State uint8

// The states.
const (
	Present State = iota // the key has the Value
	Absent
	// Unfit: reads go to the server, because the value is too large or of another type. The copy is kept so that the key
	// is not fetched again and again.
	Unfit
)

// Copy is what a cache server had under a key.
type Copy struct {
	Value  []byte
	Source uint64        // identifies the connection on which its invalidation will come
	Until  time.Duration // when it expires
	Place  Place
	State  State
}

// Place is where the copy of a row was found, and by what the reader judged that it may be served. While all that stays
// the same, a hit need not work it out again. It is zero for a plain key.
type Place struct {
	Lease             time.Duration
	Epoch, Generation uint64 // of the shard's view, and of the entry
	Topology          uint32 // counts the topologies that the reader has had
	Server, Shard     uint16 // indexes in that topology
	Vnode             uint16 // the row's cache vnode
	Phase             uint8  // of the view
	Whole             bool   // GET gives the row rather than a column
}

// IsRow reports whether p is not that of a plain key.
func (p *Place) IsRow() bool { return p.Lease != 0 }

// record is a header, a key and a value, at the start of the slice.
type record []byte

// The offsets of the header's fields.
const (
	atSource     = 0
	atUntil      = 8
	atLease      = 16
	atEpoch      = 24
	atGeneration = 32
	atTopology   = 40
	atValueLen   = 44
	atKeyLen     = 48
	atServer     = 50
	atShard      = 52
	atVnode      = 54
	atPhase      = 56
	atWhole      = 57
	atState      = 58
	atUses       = 59
	headerSize   = 60
)

var le = binary.LittleEndian

// recordSize is a whole number of words, so that an offset needs fewer bits.
func recordSize(key, value int) int {
	return (headerSize + key + value + wordSize - 1) &^ (wordSize - 1)
}

func (r record) keyLen() int   { return int(le.Uint16(r[atKeyLen:])) }
func (r record) valueLen() int { return int(le.Uint32(r[atValueLen:])) }
func (r record) size() int     { return recordSize(r.keyLen(), r.valueLen()) }
func (r record) key() []byte   { return r[headerSize:][:r.keyLen()] }

func (r record) read(c *Copy) {
	h, p, n := (*[headerSize]byte)(r), &c.Place, r.valueLen()
	c.Value, c.State = r[headerSize+r.keyLen():][:n:n], State(h[atState])
	c.Source, c.Until = le.Uint64(h[atSource:]), time.Duration(le.Uint64(h[atUntil:]))
	p.Lease, p.Topology = time.Duration(le.Uint64(h[atLease:])), le.Uint32(h[atTopology:])
	p.Epoch, p.Generation = le.Uint64(h[atEpoch:]), le.Uint64(h[atGeneration:])
	p.Server, p.Shard, p.Vnode = le.Uint16(h[atServer:]), le.Uint16(h[atShard:]), le.Uint16(h[atVnode:])
	p.Phase, p.Whole = h[atPhase], h[atWhole] != 0
}

func (r record) write(key []byte, c *Copy) {
	p := &c.Place
	le.PutUint64(r[atSource:], c.Source)
	le.PutUint64(r[atUntil:], uint64(c.Until))
	le.PutUint64(r[atLease:], uint64(p.Lease))
	le.PutUint64(r[atEpoch:], p.Epoch)
	le.PutUint64(r[atGeneration:], p.Generation)
	le.PutUint32(r[atTopology:], p.Topology)
	le.PutUint32(r[atValueLen:], uint32(len(c.Value)))
	le.PutUint16(r[atKeyLen:], uint16(len(key)))
	le.PutUint16(r[atServer:], p.Server)
	le.PutUint16(r[atShard:], p.Shard)
	le.PutUint16(r[atVnode:], p.Vnode)
	r[atPhase], r[atWhole], r[atState], r[atUses] = p.Phase, 0, byte(c.State), 0
	if p.Whole {
		r[atWhole] = 1
	}
	copy(r[headerSize:], key)
	copy(r[headerSize+len(key):], c.Value)
}
