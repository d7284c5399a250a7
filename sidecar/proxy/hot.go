package proxy

import (
	"bytes"
	"time"

	"ringside/internal/each"
	"ringside/resp"
	"ringside/ring"
	"ringside/sidecar/internal/heat"
)

const (
	// sampledOneIn is of how many keys about one is counted. The rest costs a subtraction.
	sampledOneIn = 64
	// hotKeysKept is how many keys each loop remembers, and how many hash tags.
	hotKeysKept = 128
	// HotHalfLife is after which time a use counts half.
	HotHalfLife = time.Minute
)

// sampler counts some of the keys that clients name, and their hash tags.
type sampler struct {
	skip   uint32
	random uint32
	keys   *heat.Keys
	tags   *heat.Keys // with their braces
}

func newSampler() sampler {
	return sampler{
		skip: sampledOneIn, random: 2463534242,
		keys: heat.NewKeys(hotKeysKept, HotHalfLife), tags: heat.NewKeys(hotKeysKept, HotHalfLife),
	}
}

// sample is called with every key of a command, which is nil for a Reader. It is made to be inlined.
func (w *worker) sample(c *command, key []byte) {
	if w.hot.skip--; w.hot.skip == 0 {
		w.countSample(c, key)
	}
}

// countSample is kept out of sample, so that only a key that is counted pays for the look at its command.
//
//go:noinline
func (w *worker) countSample(c *command, key []byte) { w.hot.count(key, useOf(c)) }

// The kinds of use that the sampler tells apart.
const (
	useOther = iota // such as WATCH
	useGet
	useRead // any other read
	useWrite
)

// useOf returns what a command does with its keys.
func useOf(c *command) int {
	switch {
	case c != nil && c.near:
		return useGet
	case c == nil, c.info.Flags.Has(resp.FlagReadonly):
		return useRead
	case c.mayWrite():
		return useWrite
	}
	return useOther
}

// count counts a key, and draws which one is next: at distances that no pattern of keys can hide between.
func (s *sampler) count(key []byte, use int) {
	s.random ^= s.random << 13 // xorshift (Marsaglia, 2003)
	s.random ^= s.random >> 17
	s.random ^= s.random << 5
	s.skip = 1 + s.random%(2*sampledOneIn-1)
	now := time.Now()
	s.keys.AddKind(key[:min(len(key), maxHotKey)], use, sampledOneIn, now)
	if tag := ring.CacheKey(key); len(tag) < len(key) {
		braced := key[bytes.IndexByte(key, '{'):][:len(tag)+2]
		s.tags.AddKind(braced[:min(len(braced), maxHotKey)], use, sampledOneIn, now)
	}
}

// maxHotKey bounds what is remembered of a key, in bytes.
const maxHotKey = 256

// Uses divides the rate AtLeast of a hot key.
type Uses struct {
	Reads, Writes float64
	Gets          float64 // among Reads
}

// UsesOf returns how one of the keys of Server.HotKeys is used.
func UsesOf(h heat.Hot) Uses {
	return Uses{Reads: h.ByKind[useGet] + h.ByKind[useRead], Writes: h.ByKind[useWrite], Gets: h.ByKind[useGet]}
}

// Loops returns the number of event loops that serve Redis clients.
func (s *Server) Loops() int { return len(s.workers) }

// HotKeys returns the n keys that clients of this sidecar have used most lately, of all that they name in commands, with their rates. Safe for concurrent use.
func (s *Server) HotKeys(n int) []heat.Hot {
	now, workers := time.Now(), s.allWorkers()
	parts := each.Map(workers, func(w *worker) []heat.Hot { return w.hot.keys.Top(hotKeysKept, now) })
	return heat.Merge(n, parts...)
}
