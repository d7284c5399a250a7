package nearcache

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"strconv"
	"testing"
)

func newStore(t testing.TB, limit int) *Store {
	s := NewStore(limit)
	t.Cleanup(s.Clear)
	return s
}

func nameOf(i int) []byte { return strconv.AppendInt([]byte("key:"), int64(i), 10) }

// read uses the store as an event loop does, and reports whether it was a hit.
func read(s *Store, name, value []byte) bool {
	if _, hit := s.Get(name); hit {
		return true
	}
	if s.Admit(name) {
		s.Put(name, Copy{Value: value})
	}
	return false
}

func TestAStoreGivesTheLastCopyOrNone(t *testing.T) {
	for _, limit := range []int{16 << 10, 256 << 10, 8 << 20} {
		s, want, random := newStore(t, limit), map[int]Copy{}, rand.New(rand.NewPCG(1, uint64(limit)))
		hits := 0
		for step := range 100_000 {
			i := random.IntN(2000)
			switch random.IntN(4) {
			case 0:
				c := Copy{Value: bytes.Repeat([]byte{byte(step)}, random.IntN(1000)), Source: uint64(step), Until: 1 << 40}
				s.Put(nameOf(i), c)
				want[i] = c
			case 1:
				s.Drop(nameOf(i))
				delete(want, i)
			default:
				got, ok := s.Get(nameOf(i))
				if !ok {
					continue
				}
				hits++
				if w, known := want[i]; !known || !bytes.Equal(got.Value, w.Value) || got.Source != w.Source || got.Until != w.Until {
					t.Fatalf("limit %d, step %d: the copy of step %d, want that of %d", limit, step, got.Source, w.Source)
				}
			}
		}
		if hits < 100 || s.Bytes() > limit {
			t.Errorf("limit %d: %d hits in %d bytes", limit, hits, s.Bytes())
		}
	}
}

func TestAValueThatIsTooLargeIsRememberedAsUnfit(t *testing.T) {
	s := newStore(t, 64<<20)
	for size, want := range map[int]State{0: Present, s.MaxValue(): Present, s.MaxValue() + 1: Unfit} {
		s.Put(nameOf(1), Copy{Value: make([]byte, size)})
		if got, ok := s.Get(nameOf(1)); !ok || got.State != want {
			t.Errorf("%d bytes: state %d, found %v", size, got.State, ok)
		}
	}
	if long := make([]byte, MaxName+1); s.Admit(long) || s.Admit(long) {
		t.Error("a name that is too long is admitted")
	}
}

func liveHeap() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Guards P6. The index is measured on the heap, so that indexedCost is not taken on trust.
func TestMemoryStaysWithinTheLimitAtTenTimesAsManyKeys(t *testing.T) {
	const limit = 4 << 20
	for _, size := range []int{0, 200, 5000} {
		before, s, value := liveHeap(), newStore(t, limit), make([]byte, size)
		for i := range 10 * min(s.maxCopies, limit/recordSize(10, size)) {
			for range 6 {
				read(s, nameOf(i), value)
			}
		}
		taken := liveHeap() - before + len(s.segments)*s.segmentSize
		if taken > limit || s.Bytes() > limit || s.Evictions() == 0 {
			t.Errorf("values of %d bytes: %d bytes taken, %d counted, %d evictions", size, taken, s.Bytes(), s.Evictions())
		}
		if s.Clear(); s.Bytes() != 0 {
			t.Errorf("%d bytes are left", s.Bytes())
		}
	}
}

func TestAScanDoesNotPushHotKeysOut(t *testing.T) {
	const hot, scanned = 1000, 200_000 // the store holds about 15,000
	for _, c := range []struct{ readsOfEach, hotEvery int }{{1, scanned}, {2, 10_000}, {4, 10_000}} {
		s, value := newStore(t, 4<<20), make([]byte, 200)
		readHot := func() (missed int) {
			for i := range 3 * hot {
				if !read(s, nameOf(i%hot), value) {
					missed++
				}
			}
			return missed
		}
		for readHot() > 0 {
		}
		for i := 1; i <= scanned; i++ {
			for range c.readsOfEach {
				read(s, nameOf(hot+i), value)
			}
			if i%c.hotEvery != 0 {
				continue
			}
			// Two names with one hash replace each other, which is rare.
			if missed := readHot(); missed > 10 {
				t.Fatalf("%+v: %d hot reads miss after %d keys", c, missed, i)
			}
		}
	}
}

func TestCopiesThatAreReplacedDoNotFillTheLimit(t *testing.T) {
	s, value := newStore(t, 64<<20), make([]byte, 200)
	for i := range 500_000 {
		s.Put(nameOf(i%1000), Copy{Value: value})
	}
	if s.Bytes() > 1<<20 || s.Evictions() > 0 {
		t.Errorf("1,000 copies take %d bytes, after %d evictions", s.Bytes(), s.Evictions())
	}
}

func TestAHitAllocatesNothing(t *testing.T) {
	s, name := newStore(t, 1<<20), nameOf(1)
	s.Put(name, Copy{Value: []byte("value")})
	hit := false
	if n := testing.AllocsPerRun(100, func() { _, hit = s.Get(name) }); n > 0 || !hit {
		t.Errorf("%v allocations; hit: %v", n, hit)
	}
}
