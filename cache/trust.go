package cache

import (
	"errors"
	"math"
	"sync/atomic"
	"time"
)

// Trust says whether the entries of one cache server may be read. The run_id cannot: a resync replaces a server's data
// under the same process and the same connections, with entries that writers have deleted since (invariant I4).
// Readers ask it when the server has answered. The zero value, and nil, allow all. Safe for concurrent use.
type Trust struct {
	from      atomic.Uint64             // the lowest generation that counts
	until     atomic.Int64              // the end of the lease, as time since trustEpoch; 0: it has none
	wallUntil atomic.Int64              // the same in Unix nanoseconds, which go on during a suspension
	guard     atomic.Pointer[roleGuard] // nil: the server has none
	used      atomic.Bool               // a reader has asked since the last call of wasUsed
}

// trustEpoch makes times comparable as numbers on the monotonic clock.
var trustEpoch = time.Now()

var errDistrusted = errors.New("its data may have been replaced, and its copies of rows are not read")

// Allows reports whether an entry of that generation may be read at the time now.
func (t *Trust) Allows(generation uint64, now time.Time) bool {
	if t == nil {
		return true
	}
	if !t.used.Load() { // readers on several cores would contend for a store
		t.used.Store(true)
	}
	return generation >= t.from.Load() && t.holds(now)
}

// holds reports whether the entries of the server's present generation may be read at the time now.
func (t *Trust) holds(now time.Time) bool {
	until := t.until.Load()
	leased := until == 0 || int64(now.Sub(trustEpoch)) < until && now.UnixNano() < t.wallUntil.Load()
	return leased && t.roleHolds(now)
}

// wasUsed reports whether Allows was called since the last call.
func (t *Trust) wasUsed() bool { return t.used.Swap(false) }

// roleHolds reports whether the server's guard has shown no change of role.
func (t *Trust) roleHolds(now time.Time) bool {
	for {
		g := t.guard.Load()
		if g == nil || g.silentUntil(now) {
			return true
		}
		if t.guard.Load() == g { // else a renewal has closed it
			return false
		}
	}
}

// allowsEntry is Allows for the name of an entry.
func (t *Trust) allowsEntry(name string, now time.Time) bool {
	generation, _, _, ok := ParseName(name)
	if !ok {
		generation = math.MaxUint64
	}
	return t.Allows(generation, now)
}

// From bars the entries of all generations before the given one, also where an earlier topology still names them.
func (t *Trust) From(generation uint64) { t.from.Store(generation) }

// Grant allows entries until the given time; the zero time: until Revoke.
func (t *Trust) Grant(until time.Time) {
	if until.IsZero() {
		t.until.Store(0)
		return
	}
	t.wallUntil.Store(until.UnixNano())
	t.until.Store(max(1, int64(until.Sub(trustEpoch))))
}

// Revoke bars all entries until the next Grant.
func (t *Trust) Revoke() { t.until.Store(math.MinInt64) }

// Trust returns the Trust of a server, which need not be there yet. It stays the same for a name.
func (s *Servers) Trust(name string) *Trust {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trustOf(name)
}

// trustOf is called with mu held.
func (s *Servers) trustOf(name string) *Trust {
	if s.trust[name] == nil {
		s.trust[name] = &Trust{}
	}
	return s.trust[name]
}
