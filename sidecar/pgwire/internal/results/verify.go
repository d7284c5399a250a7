package results

import (
	"bytes"
	"slices"
	"time"

	"ringside/internal/resultcache"
	"ringside/internal/sql/wire"
)

const (
	// verifyOneIn and verifyQuick bound what verifying costs: the client of a verified hit waits for the shard.
	verifyOneIn = 200
	verifyQuick = 50 * time.Millisecond
	// verifyPause is the time without hits after which the sidecar may have no session. The next hit is no sample,
	// since its client would wait for a login too.
	verifyPause = time.Second
	// verifyGrace is how long the token of a changed table may remain: the lag after which a shard counts as degraded.
	verifyGrace = 2 * time.Second
)

// verifier has a few hits run on the shards instead, and compares the answers, as an independent check of the protocol.
type verifier struct {
	cache   *Cache
	sampler sampler

	suspect []byte // the stamps of a result that has differed; nil: none is being looked into
	shape   []byte
	lookup  resultcache.Lookup
	link    resultcache.Link
}

// wants reports whether a hit is to be a sample. took is how long its statement takes.
func (v *verifier) wants(took time.Duration) bool {
	return v.sampler.picks(v.cache.cfg.VerifyRate, took, v.cache.deps.Runner.Now())
}

// sampler chooses the hits that are verified. It is pure.
type sampler struct {
	hits    int // since the last sample
	lastHit time.Time
	next    time.Time // no sample before
}

// picks takes a hit, and chooses at most rate of them a second.
func (s *sampler) picks(rate int, took time.Duration, now time.Time) bool {
	paused := now.Sub(s.lastHit) >= verifyPause
	s.lastHit = now
	s.hits++
	if rate == 0 || s.hits < verifyOneIn || took > verifyQuick || paused || now.Before(s.next) {
		return false
	}
	s.hits, s.next = 0, now.Add(time.Second/time.Duration(rate))
	return true
}

// compare takes a sample. An answer that differs is stale if its tokens stand after verifyGrace, since otherwise a
// write has come in between.
func (v *verifier) compare(cached, fresh []byte, of *resultcache.Lookup, shape []byte) {
	deps := &v.cache.deps
	if deps.Counts.ResultsVerified++; sameRows(cached, fresh) || v.suspect != nil {
		return
	}
	if v.link == nil {
		v.link = deps.NewLink(&v.lookup, v.conclude)
	}
	v.suspect = bytes.Clone(of.Stamps)
	v.shape = shape
	v.lookup = resultcache.Lookup{Vnode: of.Vnode, HomeOnly: of.HomeOnly, Admit: of.Admit}
	for _, token := range of.Tokens {
		own := *token
		own.Key.Text = bytes.Clone(own.Key.Text) // the reader uses its memory again
		v.lookup.Tokens = append(v.lookup.Tokens, &own)
	}
	deps.Runner.AfterFunc(verifyGrace, v.link.Find)
}

func (v *verifier) conclude() {
	if deps := &v.cache.deps; v.lookup.Outcome != resultcache.Bypass && bytes.Equal(v.lookup.Stamps, v.suspect) {
		deps.Counts.ResultsStale++
		deps.Log.Error("a cached result differs from the shards' answer; it is stale, unless the statement leaves "+
			"open which rows it returns", "statement", string(v.shape[:min(len(v.shape), 200)]))
	}
	v.suspect = nil
	v.shape = nil
}

// sameRows reports whether two answers have the same messages, in any order.
func sameRows(a, b []byte) bool { return slices.EqualFunc(sorted(a), sorted(b), bytes.Equal) }

func sorted(answer []byte) (messages [][]byte) {
	for len(answer) >= wire.HeaderSize {
		size := min(max(wire.Size(answer), wire.HeaderSize), len(answer))
		messages = append(messages, answer[:size])
		answer = answer[size:]
	}
	slices.SortFunc(messages, bytes.Compare)
	return messages
}
