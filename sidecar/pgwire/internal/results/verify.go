package results

import (
	"bytes"
	"slices"
	"time"

	"ringside/internal/resultcache"
	"ringside/internal/sql/wire"
)

const (
	// verifyOneIn is the least number of hits for each verified one. It bounds the cost of verifying, since the client
	// of a verified hit waits for the shard.
	verifyOneIn = 200
	// verifyQuick is the longest that a statement may take if its hits are to be verified.
	verifyQuick = 50 * time.Millisecond
	// verifyPause is the time without hits after which the sidecar may have no open session. The next hit is not
	// verified, since its client would wait for a login too.
	verifyPause = time.Second
	// verifyGrace is how long the token of a changed table may remain: the lag after which a shard counts as degraded.
	verifyGrace = 2 * time.Second
)

// verifier runs a sample of the hits on the shards instead, and compares the answers. It is an independent check of the
// invalidation protocol.
type verifier struct {
	// cache is the Cache that owns the verifier.
	cache *Cache
	// sampler chooses the hits to verify.
	sampler sampler

	// suspect holds the token values stored with a cached result that has differed from the shards' answer. A write
	// changes those values, so conclude can tell by them whether the result was stale. It is nil unless such a result
	// awaits conclude.
	suspect []byte
	// suspectText is the normalized statement of the cached result that has differed from the shards' answer, for the
	// log.
	suspectText []byte
	// lookup fetches again, after verifyGrace, the tokens of a cached result that has differed from the shards' answer.
	// Those cache entries show whether a write explains the difference.
	lookup resultcache.Lookup
	// link sends lookup to the cache servers. It is nil until a result first differs.
	link resultcache.Link
}

// wants counts a cache hit, and reports whether its statement is to run on the shards too, so that the answers can be
// compared. took is how long the statement takes there.
func (v *verifier) wants(took time.Duration) bool {
	return v.sampler.picks(v.cache.cfg.VerifyRate, took, v.cache.deps.Runner.Now())
}

// sampler chooses the hits that are verified. It does no I/O and reads no clock.
type sampler struct {
	// hits counts the cache hits since the last one that was chosen for comparison with the shards' answer.
	hits int
	// lastHit is the time of the most recent hit.
	lastHit time.Time
	// next is the earliest time at which another cache hit may be chosen for comparison with the shards' answer.
	next time.Time
}

// picks counts a cache hit, and reports whether it is chosen for comparison with the shards' answer. It chooses at most
// rate hits per second. took is how long the hit's statement takes on the shards; a slow one is never chosen.
func (s *sampler) picks(rate int, took time.Duration, now time.Time) bool {
	paused := now.Sub(s.lastHit) >= verifyPause
	s.lastHit = now
	s.hits++
	if rate == 0 || s.hits < verifyOneIn || took > verifyQuick || paused || now.Before(s.next) {
		return false
	}
	s.hits = 0
	s.next = now.Add(time.Second / time.Duration(rate))
	return true
}

// compare compares a cached answer with the fresh one from the shards. If they differ, it fetches the tokens of the
// hit's lookup, the cache entries that writes invalidate, again after verifyGrace. The result was stale only if they
// are unchanged then, since otherwise a write has come in between. The order of rows does not count, and a difference
// is ignored while an earlier one is being examined. statement is the text for the log.
func (v *verifier) compare(cached, fresh []byte, hit *resultcache.Lookup, statement []byte) {
	deps := &v.cache.deps
	deps.Counts.ResultsVerified++
	if sameRows(cached, fresh) || v.suspect != nil {
		return
	}
	if v.link == nil {
		v.link = deps.NewLink(&v.lookup, v.conclude)
	}
	v.suspect = bytes.Clone(hit.Stamps)
	v.suspectText = statement
	v.lookup = resultcache.Lookup{Vnode: hit.Vnode, HomeOnly: hit.HomeOnly, Admit: hit.Admit}
	for _, token := range hit.Tokens {
		own := *token
		own.Key.Text = bytes.Clone(own.Key.Text) // The Read reuses this memory for its next statement.
		v.lookup.Tokens = append(v.lookup.Tokens, &own)
	}
	deps.Runner.AfterFunc(verifyGrace, v.link.Find)
}

// conclude decides whether a cached result that has differed from the shards' answer was stale. It is called when the
// result's tokens, the cache entries that writes invalidate, have been fetched again. If they are unchanged, it counts
// and logs a stale result.
func (v *verifier) conclude() {
	if deps := &v.cache.deps; v.lookup.Outcome != resultcache.Bypass && bytes.Equal(v.lookup.Stamps, v.suspect) {
		deps.Counts.ResultsStale++
		deps.Log.Error("a cached result differs from the shards' answer; it is stale, unless the statement leaves "+
			"open which rows it returns", "statement", string(v.suspectText[:min(len(v.suspectText), 200)]))
	}
	v.suspect = nil
	v.suspectText = nil
}

// sameRows reports whether two answers have the same messages, in any order.
func sameRows(a, b []byte) bool { return slices.EqualFunc(sorted(a), sorted(b), bytes.Equal) }

// sorted splits an answer into its protocol messages, and sorts them bytewise.
func sorted(answer []byte) (messages [][]byte) {
	for len(answer) >= wire.HeaderSize {
		size := min(max(wire.Size(answer), wire.HeaderSize), len(answer))
		messages = append(messages, answer[:size])
		answer = answer[size:]
	}
	slices.SortFunc(messages, bytes.Compare)
	return messages
}
