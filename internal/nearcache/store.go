package nearcache

import (
	"bytes"
	"hash/maphash"
	"math/rand/v2"
)

// MaxKey is the longest key that a Store admits.
const MaxKey = 512

const (
	maxValue   = 64 << 10
	maxSegment = 256 << 10
	minSegment = 4 << 10
	offsetBits = 15  // of a location: the words of maxSegment
	perCopy    = 256 // bytes of the limit, for each copy that the index may have
	maxUses    = 3   // how often a copy that is not read any more is passed over by eviction
	// recycleTries bounds the segments that one Put goes through, and with that its time.
	recycleTries = 2
)

// Store keeps copies within a limit of memory. It is for one goroutine.
//
// Admit lets a key in when it is missed for the second time within a while. Copies are appended to a queue of
// segments. To make room, the oldest segment is compacted and goes to the end of the queue: it keeps the copies that
// were read since its last turns, as in CLOCK.
type Store struct {
	segmentSize, maxSegments, maxCopies int

	seed      maphash.Seed
	index     index  // of two keys with one hash, the later one stays
	missed    memory // words: the hashes of keys that were missed, direct-mapped
	segments  []segment
	queue     []int // indexes into segments, oldest first; copies are appended to the last
	live      int   // bytes of the records that index has
	evictions uint64
}

// segment is a block of records.
type segment struct {
	memory memory
	used   int
}

// NewStore returns an empty store, which takes memory as it fills. The caller must Clear it in the end.
func NewStore(limit int) *Store {
	size := maxSegment
	for size > minSegment && size > limit/16 {
		size /= 2
	}
	s := &Store{seed: maphash.MakeSeed(), maxCopies: max(1, limit/perCopy), segmentSize: size}
	tables := indexSize(s.maxCopies)*3/2 + s.maxCopies*wordSize // the index has its former slots too while it grows
	s.maxSegments = (limit - tables) / s.segmentSize
	return s
}

// MaxValue returns the length of the longest value that the store keeps.
func (s *Store) MaxValue() int { return min(maxValue, s.segmentSize/4) }

func (s *Store) hash(key []byte) uint32 { return max(1, uint32(maphash.Bytes(s.seed, key))) }

// Get fills c with the copy of a key, if there is one, and counts the use. The Value is valid until the next Put or
// Clear.
func (s *Store) Get(key []byte, c *Copy) bool {
	at, ok := s.index.get(s.hash(key))
	if !ok {
		return false
	}
	r := s.recordAt(at)
	if !bytes.Equal(r.key(), key) {
		return false
	}
	r[atUses] = min(r[atUses]+1, maxUses)
	r.read(c)
	return true
}

func location(segment, offset int) uint32 { return uint32(segment<<offsetBits | offset/wordSize) }

func (s *Store) recordAt(at uint32) record {
	return record(s.segments[at>>offsetBits].memory[at&(1<<offsetBits-1)*wordSize:])
}

// Admit notes a miss, and reports whether the key is worth a fetch: it was missed before, not long ago.
func (s *Store) Admit(key []byte) bool {
	if s.missed == nil {
		s.missed = allocate(s.maxCopies * wordSize)
	}
	if len(key) > MaxKey || s.missed == nil {
		return false
	}
	hash := maphash.Bytes(s.seed, key)
	slot := int((hash >> 32) * uint64(s.missed.words()) >> 32)
	was := s.missed.word(slot)
	if was == hash {
		return true
	}
	if was == 0 || rand.N(2) == 0 { // by chance, or two keys that alternate in one slot would keep each other out
		s.missed.setWord(slot, hash)
	}
	return false
}

// Put stores a copy, in place of any of that key. It stores none if the copies that it would have to evict are in use.
// The key must have been admitted; a value longer than MaxValue makes the copy Unfit.
func (s *Store) Put(key []byte, c Copy) {
	if len(c.Value) > s.MaxValue() {
		c.State, c.Value = Unfit, nil
	}
	hash, size := s.hash(key), recordSize(len(key), len(c.Value))
	if s.remove(hash); !s.makeRoom(size) || !s.index.reserve() {
		return
	}
	last := s.queue[len(s.queue)-1]
	to := &s.segments[last]
	record(to.memory[to.used:]).write(key, &c)
	s.index.set(hash, location(last, to.used))
	to.used += size
	s.live += size
}

// Drop removes the copy of a key, and reports whether there was one.
func (s *Store) Drop(key []byte) bool { return s.remove(s.hash(key)) }

func (s *Store) remove(hash uint32) bool {
	at, ok := s.index.get(hash)
	if ok {
		s.live -= s.recordAt(at).size()
		s.index.remove(hash)
	}
	return ok
}

// makeRoom reports whether there may be another copy, and the last segment can take its record.
func (s *Store) makeRoom(size int) bool {
	fits := func() bool {
		return len(s.queue) > 0 && s.index.n < s.maxCopies &&
			s.segments[s.queue[len(s.queue)-1]].used+size <= s.segmentSize
	}
	for try := 0; try < recycleTries && len(s.queue) > 0 && !fits(); try++ {
		mostlyDropped := s.live < len(s.segments)*s.segmentSize/2
		switch {
		case s.index.n >= s.maxCopies:
			s.recycle(true)
		case mostlyDropped:
			s.recycle(false)
		case len(s.segments) == s.maxSegments:
			s.recycle(true)
		}
	}
	return fits() || s.index.n < s.maxCopies && s.grow()
}

func (s *Store) grow() bool {
	if len(s.segments) >= s.maxSegments {
		return false
	}
	added := allocate(s.segmentSize)
	if added != nil {
		s.queue, s.segments = append(s.queue, len(s.segments)), append(s.segments, segment{memory: added})
	}
	return added != nil
}

// recycle compacts the oldest segment and makes it the newest. With evict, each of its copies loses one use, or goes if
// it has none.
func (s *Store) recycle(evict bool) {
	oldest := s.queue[0]
	s.queue = append(s.queue[:0], s.queue[1:]...)
	s.queue = append(s.queue, oldest)
	seg, kept := &s.segments[oldest], 0
	for from, size := 0, 0; from < seg.used; from += size {
		r := record(seg.memory[from:])
		size = r.size()
		hash := s.hash(r.key())
		switch at, ok := s.index.get(hash); {
		case !ok || at != location(oldest, from):
			continue
		case evict && r[atUses] == 0:
			s.remove(hash)
			s.evictions++
			continue
		case evict:
			r[atUses]--
		}
		copy(seg.memory[kept:], r[:size])
		s.index.set(hash, location(oldest, kept))
		kept += size
	}
	seg.used = kept
}

// Clear removes all copies, and gives their memory back.
func (s *Store) Clear() {
	for _, seg := range s.segments {
		seg.memory.free()
	}
	s.index.slots.free()
	s.missed.free()
	s.index, s.missed, s.segments, s.queue, s.live = index{}, nil, nil, nil, 0
}

// Bytes returns how much memory the store has taken.
func (s *Store) Bytes() int {
	return len(s.segments)*s.segmentSize + len(s.index.slots) + len(s.missed)
}

// Evictions returns how many copies have made room for others.
func (s *Store) Evictions() uint64 { return s.evictions }
