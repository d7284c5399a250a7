package rows

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/wait"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/feed"
)

// sampler verifies a few cached rows a second in the background. It scans the cache servers in turn. All sidecars share
// those rows, so only the few that poll the shards anyway do that.
type sampler struct {
	verifier *Verifier
	rate     int         // entries per second; 0 turns it off
	polls    func() bool // whether this sidecar is one of those

	server string // the server being scanned
	cursor uint64
}

// minSamples is the least number of entries in a round. A round costs each shard a statement.
const minSamples = 5

// round returns how many entries a round verifies, and the time between two.
func (s *sampler) round() (entries int, interval time.Duration) {
	entries = max(s.rate, minSamples)
	return entries, time.Duration(entries) * time.Second / time.Duration(s.rate)
}

// Run verifies up to rate entries a second while polls reports true, until ctx ends. With rate 0 it returns at once.
func (v *Verifier) Run(ctx context.Context, rate int, polls func() bool) error {
	return (&sampler{verifier: v, rate: rate, polls: polls}).run(ctx)
}

func (s *sampler) run(ctx context.Context) error {
	if s.rate == 0 {
		return nil
	}
	entries, interval := s.round()
	tick := wait.NewTicker(interval)
	defer tick.Stop()
	for wait.Tick(ctx, tick.C) {
		if len(s.verifier.keyspaces.Keyspaces()) == 0 || !s.polls() {
			continue // a reload may add keyspaces, and a poller may leave
		}
		samples := s.next(ctx, entries)
		for len(samples) > 0 {
			n := min(len(samples), verifyBatch)
			s.verifier.compare(ctx, samples[:n])
			samples = samples[n:]
		}
	}
	return nil
}

// next scans one page of entry names, and returns at most n of them, chosen at random. A small round keeps to one
// keyspace, because each takes a statement of its own.
func (s *sampler) next(ctx context.Context, n int) []*sample {
	t := s.verifier.backend.current()
	at := t.CacheIndex(s.server)
	if at < 0 || t.Caches[at].RunID == "" {
		s.cursor = 0
		if at = nextUsable(len(t.Caches), at, func(i int) bool { return t.Caches[i].RunID != "" }); at < 0 {
			return nil
		}
	}
	c := &t.Caches[at]
	s.server = c.Name
	ctx, cancel := context.WithTimeout(ctx, feed.Timeout)
	defer cancel()
	names, next, err := s.verifier.servers.Scan(ctx, c.Name, c.RunID, s.cursor)
	if s.cursor = next; err != nil || next == 0 {
		// The scan has ended or failed: go on to the next server.
		s.cursor = 0
		if i := nextUsable(len(t.Caches), at, func(i int) bool { return t.Caches[i].RunID != "" }); i >= 0 {
			s.server = t.Caches[i].Name
		}
	}
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if n == minSamples {
		names = s.ofOneKeyspace(names)
	}
	samples := make([]*sample, min(len(names), n))
	for i := range samples {
		samples[i] = &sample{server: c.Name, runID: c.RunID, name: names[i]}
	}
	return samples
}

// ofOneKeyspace returns the names of the first keyspace that has any.
func (s *sampler) ofOneKeyspace(names []string) []string {
	var chosen *keyspace.Keyspace
	var k keyspace.Key
	hasher := ring.NewHasher()
	return slices.DeleteFunc(names, func(name string) bool {
		_, _, key, ok := cache.ParseName(name)
		if isRow, _ := s.verifier.keyspaces.Match(hasher, []byte(key), &k); !ok || !isRow {
			return true
		}
		chosen = cmp.Or(chosen, k.Keyspace)
		return k.Keyspace != chosen
	})
}

// nextUsable returns the first usable index after at, wrapping around at n, or -1.
func nextUsable(n, at int, usable func(i int) bool) int {
	for k := 1; k <= n; k++ {
		if i := (at + k + n) % n; usable(i) {
			return i
		}
	}
	return -1
}
