package cacheable

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"testing"
	"time"
)

// slowShape is a shape that is run ten times a second, so that time pays for all of its misses.
type slowShape struct {
	History
	now    time.Time
	stored map[uint64]bool
	hits   int
}

func newSlowShape() *slowShape { return &slowShape{now: time.Unix(0, 0), stored: map[uint64]bool{}} }

func (s *slowShape) read(key uint64) {
	s.now = s.now.Add(time.Second / 10)
	hash := func() uint32 { return crc32.ChecksumIEEE(binary.BigEndian.AppendUint64(nil, key)) }
	switch {
	case !s.Wants(s.now, hash):
	case s.stored[key]:
		s.Hit()
		s.hits++
	default:
		s.Miss()
		s.Ran(time.Millisecond, true)
		s.stored[key] = true
	}
}

func TestAShapeWhoseValuesNeverRepeatStoresOnlyASample(t *testing.T) {
	const reads = 64_000
	s := newSlowShape()
	for key := range uint64(reads) {
		if s.read(key); s.Repeats() {
			t.Fatalf("the values count as repeating after %d reads", key)
		}
	}
	if most := trialMisses + reads/sampleOf*11/10; !s.NeverRepeats() || len(s.stored) > most {
		t.Errorf("NeverRepeats is %v with %d results, want at most %d", s.NeverRepeats(), len(s.stored), most)
	}
	for range 3 {
		s.read(reads)
	}
	if s.hits == 0 || s.BackedOff() || !s.Repeats() {
		t.Errorf("a key that is read three times has %d hits, and BackedOff is %v", s.hits, s.BackedOff())
	}
}

func TestOnlyStoredResultsShowThatValuesNeverRepeat(t *testing.T) {
	var refused, invalidated History
	for range 2 * trialMisses {
		refused.Miss()
		refused.Ran(time.Millisecond, false)
		invalidated.Invalidated()
		invalidated.Ran(time.Millisecond, true)
	}
	if refused.NeverRepeats() {
		t.Error("results that found no room count as never repeating")
	}
	if invalidated.NeverRepeats() || !invalidated.Repeats() {
		t.Error("results that writes invalidate do not count as repeating")
	}
}

func TestASlowlyWarmingShapeIsNotShutOut(t *testing.T) {
	const keys, reads = 100_000, 200_000
	random, next := rand.New(rand.NewPCG(1, 2)), uint64(0)
	for name, draw := range map[string]func() uint64{
		"Zipf's law": rand.NewZipf(rand.New(rand.NewPCG(3, 4)), 1.01, 1, keys).Uint64,
		"uniform":    func() uint64 { return random.Uint64N(keys) },
		"in a cycle": func() uint64 { next++; return next % 3000 },
	} {
		s, distinct := newSlowShape(), map[uint64]bool{}
		for range reads {
			key := draw()
			s.read(key)
			distinct[key] = true
		}
		if possible := reads - len(distinct); s.hits < possible*95/100 {
			t.Errorf("%s: %d hits of %d possible ones", name, s.hits, possible)
		}
	}
}
