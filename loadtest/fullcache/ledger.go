package main

import (
	"bytes"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
)

// ledger makes the values of the load, and judges those that are read. It is safe for concurrent use.
//
// Each SET and each DEL takes its key's next version, and a key has one write at a time. That excludes the race of
// cache-aside clients in which a slow fill overwrites an update, so every wrong value is the cache's fault. A read may
// miss at any time. If it hits, its version must be at least that of the last write which was acknowledged before the
// read was sent. A SET that failed may still take effect at any time, so its value stays allowed.
type ledger struct {
	size   int        // of a value, in bytes
	keys   []keyState // by number
	failed sync.Map   // a set of write
}

type keyState struct {
	issued, acked atomic.Uint32 // versions
	writing       atomic.Bool
}

// write is one SET or DEL.
type write struct{ key, version uint32 }

func newLedger(keys, size int) *ledger { return &ledger{size: size, keys: make([]keyState, keys+1)} }

// begin returns the next write of a key, or false while another one has not ended.
func (l *ledger) begin(key uint32) (write, bool) {
	k := &l.keys[key]
	if !k.writing.CompareAndSwap(false, true) {
		return write{}, false
	}
	return write{key, k.issued.Add(1)}, true
}

func (l *ledger) end(w write, acked bool) {
	k := &l.keys[w.key]
	if acked {
		k.acked.Store(w.version)
	} else {
		l.failed.Store(w, true)
	}
	k.writing.Store(false)
}

// floor returns the lowest version that a read of key may return if it is sent after this call.
func (l *ledger) floor(key uint32) uint32 { return l.keys[key].acked.Load() }

// appendValue appends the value of w: its version and key, repeated, so that any part of another value differs.
func (l *ledger) appendValue(dst []byte, w write) []byte {
	start := len(dst)
	dst = append(strconv.AppendUint(dst, uint64(w.version), 10), ' ')
	dst = append(strconv.AppendUint(dst, uint64(w.key), 10), ';')
	for len(dst)-start < l.size {
		dst = append(dst, dst[start:]...)
	}
	return dst[:start+l.size]
}

// check says what is wrong with a value that was read.
func (l *ledger) check(key, floor uint32, value []byte) error {
	digits, _, _ := bytes.Cut(value, []byte(" "))
	version, err := strconv.ParseUint(string(digits), 10, 32)
	w := write{key, uint32(version)}
	var room [2048]byte
	written := err == nil && w.version <= l.keys[key].issued.Load() && bytes.Equal(value, l.appendValue(room[:0], w))
	if !written {
		return fmt.Errorf("key %d has a value that was never written to it: %.40q", key, value)
	}
	if w.version >= floor {
		return nil
	}
	if _, mayBeLate := l.failed.Load(w); mayBeLate {
		return nil
	}
	return fmt.Errorf("key %d has version %d after write %d was acknowledged", key, w.version, floor)
}
