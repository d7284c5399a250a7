package nearcache

import (
	"bytes"
	"hash/maphash"
	"math/rand/v2"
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

// Copy is what a cache server had under a name.
type Copy struct {
	Value  []byte
	State  State
	Source uint64        // identifies the connection on which its invalidation will come
	Until  time.Duration // when it expires
}

// MaxName is the longest name that a Store admits.
const MaxName = 512

const (
	maxValue    = 64 << 10
	maxSegment  = 256 << 10
	minSegment  = 4 << 10
	offsetBits  = 15  // of a location: maxSegment / alignment
	perCopy     = 256 // of the limit, for each copy that the index may have
	indexedCost = 30  // bytes of a map entry, with the map's free slots
	maxUses     = 3   // how often a copy that is not read any more is passed over by eviction
	// recycleTries bounds the segments that one Put goes through, and with that its time.
	recycleTries = 2
)

// Store keeps copies within a limit of memory. It is for one goroutine.
//
// Admit lets a name in when it is missed for the second time within a while. Copies are appended to a queue of
// segments. To make room, the oldest segment is compacted and goes to the end of the queue: it keeps the copies that
// were read since its last turns, as in CLOCK.
type Store struct {
	segmentSize, maxSegments, maxCopies int

	seed      maphash.Seed
	index     map[uint32]uint32 // hash of a name -> location; of two names with one hash the later one stays
	missed    []uint32          // hashes of names that were missed, direct-mapped
	segments  []segment
	queue     []int // indexes into segments, oldest first; copies are appended to the last
	live      int   // bytes of the records that index has
	peak      int   // the most entries that index has had; a map does not shrink
	evictions uint64
}

// NewStore returns an empty store, which takes memory as it fills. The caller must Clear it in the end.
func NewStore(limit int) *Store {
	s := &Store{seed: maphash.MakeSeed(), maxCopies: limit / perCopy, segmentSize: maxSegment}
	for s.segmentSize > minSegment && s.segmentSize > limit/16 {
		s.segmentSize /= 2
	}
	s.maxSegments = (limit - s.maxCopies*indexedCost - 4*s.missedSize()) / s.segmentSize
	return s
}

func (s *Store) missedSize() int { return s.maxCopies/2 + 1 }

// MaxValue returns the length of the longest value that the store keeps.
func (s *Store) MaxValue() int { return min(maxValue, s.segmentSize/4) }

// Get returns the copy under a name, and counts the use. Its Value is valid until the next Put or Clear.
func (s *Store) Get(name []byte) (Copy, bool) {
	r := s.find(uint32(maphash.Bytes(s.seed, name)))
	if r == nil || !bytes.Equal(r.name(), name) {
		return Copy{}, false
	}
	if r[atUses] < maxUses {
		r[atUses]++
	}
	return r.read(), true
}

func (s *Store) find(hash uint32) record {
	at, ok := s.index[hash]
	if !ok {
		return nil
	}
	return s.segments[at>>offsetBits].memory[at&(1<<offsetBits-1)*alignment:]
}

func location(segment, offset int) uint32 { return uint32(segment<<offsetBits | offset/alignment) }

// Admit notes a miss, and reports whether the name is worth a fetch: it was missed before, not long ago.
func (s *Store) Admit(name []byte) bool {
	if len(name) > MaxName {
		return false
	}
	if s.missed == nil {
		s.missed = make([]uint32, s.missedSize())
	}
	hash := maphash.Bytes(s.seed, name)
	slot, mark := &s.missed[(hash>>32)*uint64(len(s.missed))>>32], uint32(hash)|1
	if *slot == mark {
		return true
	}
	if *slot == 0 || rand.N(2) == 0 { // by chance, or two names that alternate in one slot would keep each other out
		*slot = mark
	}
	return false
}

// Put stores a copy, in place of any under that name. It stores none if the copies that it would have to evict are in
// use. The name must have been admitted; a value longer than MaxValue makes the copy Unfit.
func (s *Store) Put(name []byte, c Copy) {
	if len(c.Value) > s.MaxValue() {
		c.Value, c.State = nil, Unfit
	}
	hash := uint32(maphash.Bytes(s.seed, name))
	s.remove(hash)
	size := recordSize(len(name), len(c.Value))
	if !s.makeRoom(size) {
		return
	}
	last := s.queue[len(s.queue)-1]
	to := &s.segments[last]
	record(to.memory[to.used:]).write(name, c)
	s.index[hash] = location(last, to.used)
	to.used += size
	s.live += size
	s.peak = max(s.peak, len(s.index))
}

// Drop removes the copy under a name, and reports whether there was one.
func (s *Store) Drop(name []byte) bool { return s.remove(uint32(maphash.Bytes(s.seed, name))) }

func (s *Store) remove(hash uint32) bool {
	r := s.find(hash)
	if r != nil {
		s.live -= r.size()
		delete(s.index, hash)
	}
	return r != nil
}

// makeRoom reports whether the index and the last segment can take a record.
func (s *Store) makeRoom(size int) bool {
	fits := func() bool {
		return len(s.queue) > 0 && len(s.index) < s.maxCopies &&
			s.segments[s.queue[len(s.queue)-1]].used+size <= s.segmentSize
	}
	for try := 0; try < recycleTries && len(s.queue) > 0 && !fits(); try++ {
		mostlyDropped := s.live < len(s.segments)*s.segmentSize/2
		switch {
		case len(s.index) >= s.maxCopies:
			s.recycle(true)
		case mostlyDropped:
			s.recycle(false)
		case len(s.segments) == s.maxSegments:
			s.recycle(true)
		}
	}
	return fits() || len(s.index) < s.maxCopies && s.grow()
}

func (s *Store) grow() bool {
	if len(s.segments) >= s.maxSegments {
		return false
	}
	added, err := newSegment(s.segmentSize)
	if err != nil {
		return false // reads go to the servers
	}
	if s.index == nil {
		s.index = map[uint32]uint32{}
	}
	s.queue, s.segments = append(s.queue, len(s.segments)), append(s.segments, added)
	return true
}

// recycle compacts the oldest segment and makes it the newest. With evict, each of its copies loses one use, or goes if
// it has none.
func (s *Store) recycle(evict bool) {
	oldest := s.queue[0]
	s.queue = append(s.queue[1:], oldest)
	seg, kept := &s.segments[oldest], 0
	for from, size := 0, 0; from < seg.used; from += size {
		r := record(seg.memory[from:])
		size = r.size()
		hash := uint32(maphash.Bytes(s.seed, r.name()))
		switch at, ok := s.index[hash]; {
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
		s.index[hash] = location(oldest, kept)
		kept += size
	}
	seg.used = kept
}

// Clear removes all copies, and gives their memory back.
func (s *Store) Clear() {
	for i := range s.segments {
		s.segments[i].free()
	}
	s.index, s.missed, s.segments, s.queue, s.live, s.peak = nil, nil, nil, nil, 0, 0
}

// Bytes returns how much memory the store has taken.
func (s *Store) Bytes() int {
	return len(s.segments)*s.segmentSize + s.peak*indexedCost + 4*len(s.missed)
}

// Evictions returns how many copies have made room for others.
func (s *Store) Evictions() uint64 { return s.evictions }
