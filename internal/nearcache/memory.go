package nearcache

import (
	"encoding/binary"
	"syscall"
)

// memory is outside the Go heap, because the collector lets garbage grow to the size of the live heap, which would
// double a Store's limit.
type memory []byte

// allocate returns n zero bytes, or nil if the system has none. The caller must free them.
func allocate(n int) memory {
	m, _ := syscall.Mmap(-1, 0, n, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	return m
}

func (m memory) free() {
	if m != nil {
		_ = syscall.Munmap(m) // it fails only for memory that Mmap has not returned
	}
}

const wordSize = 8

func (m memory) words() int              { return len(m) / wordSize }
func (m memory) word(i int) uint64       { return binary.LittleEndian.Uint64(m[i*wordSize:]) }
func (m memory) setWord(i int, w uint64) { binary.LittleEndian.PutUint64(m[i*wordSize:], w) }
