package nearcache

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"
	"time"
)

func newStore(t testing.TB, limit int) *Store {
	s := NewStore(limit)
	t.Cleanup(s.Clear)
	return s
}

func nameOf(i int) []byte { return strconv.AppendInt([]byte("key:"), int64(i), 10) }

// read uses the store as an event loop does, and reports whether it was a hit.
func read(s *Store, name, value []byte) bool {
	if s.Get(name, new(Copy)) {
		return true
	}
	if s.Admit(name) {
		s.Put(name, Copy{Value: value})
	}
	return false
}

func TestAStoreGivesTheLastCopyOrNone(t *testing.T) {
	copyOf := func(n uint64) Copy {
		place := Place{time.Duration(n + 1), n + 2, n + 3, uint32(n + 4), uint16(n + 5), uint16(n + 6), uint16(n + 7), uint8(n), n%2 == 0}
		return Copy{bytes.Repeat([]byte{byte(n)}, int(n*7%1000)), n, time.Duration(n + 8), place, State(n % 3)}
	}
	for _, limit := range []int{32 << 10, 256 << 10, 8 << 20} {
		s, stored, random := newStore(t, limit), map[int]uint64{}, rand.New(rand.NewPCG(1, uint64(limit)))
		hits, lost := 0, 0
		for step := uint64(1); step < 100_000; step++ {
			i := random.IntN(2000)
			switch random.IntN(4) {
			case 0:
				s.Put(nameOf(i), copyOf(step))
				stored[i] = step
			case 1:
				s.Drop(nameOf(i))
				delete(stored, i)
			default:
				var got Copy
				switch found := s.Get(nameOf(i), &got); {
				case !found && stored[i] != 0:
					lost++
				case !found:
				case !reflect.DeepEqual(got, copyOf(stored[i])):
					t.Fatalf("limit %d, step %d: the copy of step %d, want that of %d", limit, step, got.Source, stored[i])
				default:
					hits++
				}
			}
		}
		// Two keys with one hash replace each other, which is rare.
		if hits < 100 || s.Bytes() > limit || s.Evictions() == 0 && lost > 50 {
			t.Errorf("limit %d: %d hits and %d lost in %d bytes", limit, hits, lost, s.Bytes())
		}
	}
}

func TestAValueThatIsTooLargeIsRememberedAsUnfit(t *testing.T) {
	s := newStore(t, 64<<20)
	for size, want := range map[int]State{0: Present, s.MaxValue(): Present, s.MaxValue() + 1: Unfit} {
		s.Put(nameOf(1), Copy{Value: make([]byte, size)})
		if got := new(Copy); !s.Get(nameOf(1), got) || got.State != want {
			t.Errorf("%d bytes: %+v", size, got)
		}
	}
	for range 2 {
		if s.Admit(make([]byte, MaxKey+1)) {
			t.Error("a key that is too long is admitted")
		}
	}
}

// Guards P6.
func TestMemoryStaysWithinTheLimitAtTenTimesAsManyKeys(t *testing.T) {
	for _, c := range []struct{ limit, size int }{{4 << 20, 0}, {4 << 20, 200}, {4 << 20, 5000}, {1_100_000, 100}} {
		s, value := newStore(t, c.limit), make([]byte, c.size)
		for i := range 10 * min(s.maxCopies, c.limit/recordSize(10, c.size)) {
			for range 6 {
				read(s, nameOf(i), value)
			}
		}
		if s.Bytes() > c.limit || s.Evictions() == 0 {
			t.Errorf("%+v: %d bytes taken, %d evictions", c, s.Bytes(), s.Evictions())
		}
		if s.Clear(); s.Bytes() != 0 {
			t.Errorf("%d bytes are left", s.Bytes())
		}
	}
}

func TestAScanDoesNotPushHotKeysOut(t *testing.T) {
	const hot, scanned = 1000, 200_000 // the store holds about 13,000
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

// So the store leaves no garbage, which would add to its limit.
func TestAFullStoreAllocatesNothing(t *testing.T) {
	s, key, value, n := newStore(t, 1<<20), make([]byte, 0, 20), make([]byte, 200), int64(0)
	churn := func() {
		for range 10_000 {
			n++
			key = strconv.AppendInt(key[:0], n, 10)
			for range 5 {
				read(s, key, value)
			}
		}
	}
	if allocations := testing.AllocsPerRun(3, churn); allocations > 0 || s.Evictions() == 0 {
		t.Errorf("%v allocations, %d evictions", allocations, s.Evictions())
	}
}
