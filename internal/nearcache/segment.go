package nearcache

import (
	"encoding/binary"
	"syscall"
	"time"
)

// segment is a block of records. Its memory is outside the Go heap, because the collector lets garbage grow to the size
// of the live heap, which would double the store's limit.
type segment struct {
	memory []byte
	used   int
}

func newSegment(size int) (segment, error) {
	memory, err := syscall.Mmap(-1, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	return segment{memory: memory}, err
}

func (s *segment) free() { _ = syscall.Munmap(s.memory) } // it fails only for memory that Mmap has not returned

// record is a header, a name and a value, at the start of the slice.
type record []byte

// The offsets of the header's fields.
const (
	atUntil    = 0  // 8 bytes
	atSource   = 8  // 8 bytes
	atValueLen = 16 // 4 bytes
	atNameLen  = 20 // 2 bytes
	atState    = 22
	atUses     = 23
	headerSize = 24
)

// alignment is what the size of a record is a multiple of, so that an offset needs fewer bits.
const alignment = 8

func recordSize(name, value int) int {
	return (headerSize + name + value + alignment - 1) &^ (alignment - 1)
}

func (r record) nameLen() int  { return int(binary.LittleEndian.Uint16(r[atNameLen:])) }
func (r record) valueLen() int { return int(binary.LittleEndian.Uint32(r[atValueLen:])) }
func (r record) size() int     { return recordSize(r.nameLen(), r.valueLen()) }
func (r record) name() []byte  { return r[headerSize : headerSize+r.nameLen()] }

func (r record) read() Copy {
	from := headerSize + r.nameLen()
	to := from + r.valueLen()
	return Copy{
		Value:  r[from:to:to],
		State:  State(r[atState]),
		Source: binary.LittleEndian.Uint64(r[atSource:]),
		Until:  time.Duration(binary.LittleEndian.Uint64(r[atUntil:])),
	}
}

func (r record) write(name []byte, c Copy) {
	binary.LittleEndian.PutUint64(r[atUntil:], uint64(c.Until))
	binary.LittleEndian.PutUint64(r[atSource:], c.Source)
	binary.LittleEndian.PutUint32(r[atValueLen:], uint32(len(c.Value)))
	binary.LittleEndian.PutUint16(r[atNameLen:], uint16(len(name)))
	r[atState], r[atUses] = byte(c.State), 0
	copy(r[headerSize:], name)
	copy(r[headerSize+len(name):], c.Value)
}
