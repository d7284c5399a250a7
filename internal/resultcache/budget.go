package resultcache

import (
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

// Budget bounds what one sidecar stores. It is safe for concurrent use.
type Budget struct {
	Rate int // bytes a second

	mu       sync.Mutex
	spent    float64 // beyond what the rate has made up for
	refilled time.Time
	second   time.Time
	onServer map[string]int64 // bytes in that second
}

// Take returns why a result cannot be stored on a server, or counts it and returns "". used and limit are the server's
// memory and its maxmemory. Results leave it a quarter of that: beyond its limit it would evict or refuse plain keys.
// limit is 0 for a server that may be filled.
func (b *Budget) Take(now time.Time, size int, server string, used, limit int64) string {
	return b.take(now, size, 0, server, used, limit)
}

// TakeToken is Take for the token of a value. It leaves room for a result, or tokens would use up a rate that is short.
func (b *Budget) TakeToken(now time.Time, server string, used, limit int64) string {
	return b.take(now, tokenSize, min(MaxSize, b.Rate), server, used, limit)
}

func (b *Budget) take(now time.Time, size, reserve int, server string, used, limit int64) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.After(b.refilled) { // each event loop has its own reading of the clock
		b.spent, b.refilled = max(0, b.spent-now.Sub(b.refilled).Seconds()*float64(b.Rate)), now
	}
	if now.Sub(b.second) >= time.Second {
		b.second, b.onServer = now, map[string]int64{}
	}
	switch {
	case limit > 0 && b.onServer[server]+int64(size) > (limit/4*3-used)/headroomShare:
		return "its cache server has used three quarters of its maxmemory, or nearly"
	case b.spent+float64(size+reserve) > burst.Seconds()*float64(b.Rate):
		return "results are being stored at postgres.result_rate"
	}
	b.spent += float64(size)
	b.onServer[server] += int64(size)
	return ""
}
