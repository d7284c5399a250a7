package resultcache

import (
	"math"
	"sync"
	"time"
)

const (
	// burst is for how long an unused rate adds up.
	burst = 8 * time.Second
	// headroomShare is the part of a server's headroom that one sidecar may fill in a second. Other sidecars fill it
	// too, and all learn of that only with their next probe.
	headroomShare = 8
	// tokenSize is about what a cache server needs for a token, with its expiry.
	tokenSize = 176
)

// EvictsFreely is the Server.Limit of a server that makes room for new entries by itself.
const EvictsFreely = math.MaxInt64

// Server is the cache server that is to take an entry, as its last probe has found it.
type Server struct {
	Name  string
	Used  int64 // bytes of memory, also for other keys than results; 0: it has not been probed
	Limit int64 // its maxmemory in bytes, or EvictsFreely; 0: it has none
	Among int   // the number of cache servers, this one included
}

// ceiling returns up to where results may fill a server that has a limit. They leave it a quarter, since beyond its
// limit it would evict or refuse plain keys.
func (s Server) ceiling() int64 { return s.Limit / 4 * 3 }

// Budget bounds what one sidecar stores, and for how long (life.go). It is safe for concurrent use.
type Budget struct {
	Rate int           // bytes a second
	TTL  time.Duration // the longest life of a result

	mu       sync.Mutex
	all      bucket           // for Rate
	ordinary bucket           // for the entries that get ordinaryLife on servers without maxmemory
	second   time.Time        // when the second of onServer began
	onServer map[string]int64 // bytes in that second
}

// Take counts a result of size bytes and returns its life, or returns why the server is not to be given it.
func (b *Budget) Take(now time.Time, size int, s Server) (life time.Duration, refusal string) {
	return b.take(now, size, 0, s)
}

// TakeToken is Take for the token of a value. It leaves room for a result, or tokens would use up a rate that is short.
// A token lives twice as long as a result would, since it must outlast most of the results that are stamped with it.
func (b *Budget) TakeToken(now time.Time, s Server) (life time.Duration, refusal string) {
	life, refusal = b.take(now, tokenSize, min(MaxSize, b.Rate), s)
	return 2 * life, refusal
}

func (b *Budget) take(now time.Time, size, reserve int, s Server) (life time.Duration, refusal string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.second) >= time.Second {
		b.second = now
		b.onServer = map[string]int64{}
	}
	added := b.onServer[s.Name] + int64(size)
	if s.Limit > 0 && added > (s.ceiling()-s.Used)/headroomShare {
		return 0, "its cache server has used three quarters of its maxmemory, or nearly"
	}
	if !b.all.take(now, float64(b.Rate), size, reserve) {
		return 0, "results are being stored at postgres.result_rate"
	}
	b.onServer[s.Name] = added
	return b.life(now, size, added, s), ""
}

// bucket is a token bucket for bytes, which holds the rate of one burst. The zero value is full.
type bucket struct {
	spent    float64 // beyond what the rate has made up for
	refilled time.Time
}

// take spends size bytes if reserve more are left then, and reports whether it has. rate is in bytes a second.
func (b *bucket) take(now time.Time, rate float64, size, reserve int) bool {
	if now.After(b.refilled) { // each event loop has its own reading of the clock
		b.spent = max(0, b.spent-now.Sub(b.refilled).Seconds()*rate)
		b.refilled = now
	}
	if b.spent+float64(size+reserve) > burst.Seconds()*rate {
		return false
	}
	b.spent += float64(size)
	return true
}
