package rows

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

const (
	// verifyGrace is how long the entry of a changed row may remain: the lag after which a shard counts as degraded.
	verifyGrace = 2 * time.Second
	// verifyBatch is how many entries are compared at once.
	verifyBatch = 64
	// The verifier asks for a session every verifySessionRetry, and after verifySessionWait leaves the entries
	// unchecked.
	verifySessionWait, verifySessionRetry = 2 * time.Second, 20 * time.Millisecond
)

// Verifier compares cached rows with the shards, as an independent check of the cache protocol. It writes nothing.
type Verifier struct {
	backend   *Backend
	servers   *cache.Servers
	keyspaces *keyspace.Set
	grace     time.Duration // a difference that is gone after this long was an invalidation in progress
	met       *verifyMetrics
	log       *slog.Logger
}

// NewVerifier returns a Verifier that reads entries through servers.
func NewVerifier(
	b *Backend, servers *cache.Servers, keyspaces *keyspace.Set, reg prometheus.Registerer, log *slog.Logger,
) *Verifier {
	return &Verifier{
		backend: b, servers: servers, keyspaces: keyspaces, grace: verifyGrace, met: newVerifyMetrics(reg), log: log,
	}
}

type verifyMetrics struct {
	verified, stale prometheus.Counter
	age             prometheus.Histogram
}

func newVerifyMetrics(reg prometheus.Registerer) *verifyMetrics {
	m := &verifyMetrics{
		verified: prometheus.NewCounter(prometheus.CounterOpts{Name: "ringside_verified_entries_total",
			Help: "Cached rows that were compared with their shards."}),
		stale: prometheus.NewCounter(prometheus.CounterOpts{Name: "ringside_stale_reads_total",
			Help: "Cached rows that were found to be stale, and would have been read."}),
		age: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "ringside_staleness_seconds",
			Help:                        "Histogram of the age of cached rows that were found stale.",
			Buckets:                     []float64{1, 2, 5, 10, 30, 60, 300, 600, 3600, 86400},
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}),
	}
	reg.MustRegister(m.verified, m.stale, m.age)
	return m
}

// finding is the result of comparing one entry with its row.
type finding uint8

const (
	unchecked   finding = iota // the shard or the cache server gave an error
	superseded                 // readers do not use the entry
	overwritten                // the entry was written or expired during the check
	fresh
	absentOK // the entry rightly says that the row does not exist
	differs
)

// sample is an entry under verification.
type sample struct {
	server, runID, name string

	key    keyspace.Key
	place  location
	before []byte
	found  finding
	fault  error
	row    origin.Row
}

// compareEntry compares an entry with its row. before and after are the entry as read before and after the row was
// loaded; before is a value or an absence.
func compareEntry(before, after []byte, row origin.Row) finding {
	kind := cache.Kind(before)
	switch {
	case row.Err != nil:
		return unchecked
	case kind == cache.KindValue && row.Found && bytes.Equal(cache.Body(before), row.Body):
		return fresh
	case kind == cache.KindAbsent && !row.Found:
		return absentOK
	case !bytes.Equal(before, after):
		return overwritten
	}
	return differs
}

// compareOnce compares each sample with its row, and stores the result in the sample.
func (v *Verifier) compareOnce(ctx context.Context, samples []*sample) {
	hasher := ring.NewHasher()
	var live []*sample
	for _, p := range samples {
		p.found, p.fault = superseded, nil
		if v.isLive(hasher, p) {
			p.found = unchecked
			live = append(live, p)
		}
	}
	before, faults := v.entries(ctx, live)
	var filled []*sample
	for i, p := range live {
		p.before, p.fault = before[i], faults[i]
		switch kind := cache.Kind(p.before); {
		case p.fault != nil:
		case kind == cache.KindValue, kind == cache.KindAbsent:
			filled = append(filled, p)
		default:
			p.found = overwritten
		}
	}
	v.load(ctx, filled)
	after, faults := v.entries(ctx, filled)
	for i, p := range filled {
		if p.fault == nil {
			p.fault = faults[i]
		}
		if p.fault == nil {
			p.found, p.fault = compareEntry(p.before, after[i], p.row), p.row.Err
		}
	}
}

// isLive reports whether readers use the entry of p. If they do, it has set p.key and p.place.
func (v *Verifier) isLive(hasher *ring.Hasher, p *sample) bool {
	_, _, key, ok := cache.ParseName(p.name)
	if !ok {
		return false
	}
	var k keyspace.Key
	if isRow, err := v.keyspaces.Match(hasher, []byte(key), &k); err != nil || !isRow {
		return false
	}
	loc, err := v.backend.locate(&k, "")
	p.key, p.place = k, loc
	return err == nil && loc.ref.Server == p.server && loc.ref.Name == p.name
}

// entries reads the entries of samples, with one request per server.
func (v *Verifier) entries(ctx context.Context, samples []*sample) ([][]byte, []error) {
	out, faults := make([][]byte, len(samples)), make([]error, len(samples))
	type process struct{ server, runID string }
	groups := map[process][]int{}
	for i, p := range samples {
		groups[process{p.server, p.runID}] = append(groups[process{p.server, p.runID}], i)
	}
	for at, members := range groups {
		names := each.Map(members, func(i int) string { return samples[i].name })
		got, err := v.servers.Entries(ctx, at.server, at.runID, names)
		for m, i := range members {
			if err != nil {
				faults[i] = err
			} else {
				out[i] = got[m]
			}
		}
	}
	return out, faults
}

// load reads the rows of samples from their shards.
func (v *Verifier) load(ctx context.Context, samples []*sample) {
	type batch struct {
		shard string
		ks    *keyspace.Keyspace
	}
	groups := map[batch][]*sample{}
	for _, p := range samples {
		b := batch{p.place.shard, p.key.Keyspace}
		groups[b] = append(groups[b], p)
	}
	for b, members := range groups {
		keys := each.Map(members, func(p *sample) keyspace.Key { return p.key })
		found, err := v.loadSpare(ctx, b.shard, b.ks, keys)
		for i, p := range members {
			if p.fault = err; err == nil {
				p.row = found[i]
			}
		}
	}
}

// loadSpare loads rows at low priority, and retries while client requests need the sessions. That may be most of the
// time, because a sidecar opens no more sessions than its requests need.
func (v *Verifier) loadSpare(
	ctx context.Context, name string, ks *keyspace.Keyspace, keys []keyspace.Key,
) ([]origin.Row, error) {
	retry := time.NewTicker(verifySessionRetry)
	defer retry.Stop()
	for until := time.Now().Add(verifySessionWait); ; {
		rows, _, err := v.backend.Fleet.LoadSpare(ctx, name, ks, keys)
		if !errors.Is(err, shard.ErrOverloaded) || time.Now().After(until) {
			return rows, err
		}
		if !wait.Tick(ctx, retry.C) {
			return nil, err
		}
	}
}

// compare checks at most verifyBatch entries, and checks those that differ from their rows again after v.grace. An
// entry is stale if it differs both times and has not changed in between. Stale entries are counted and logged.
func (v *Verifier) compare(ctx context.Context, samples []*sample) {
	v.compareOnce(ctx, samples)
	var suspects []*sample
	was := map[*sample][]byte{}
	for _, p := range samples {
		if p.found == differs {
			suspects, was[p] = append(suspects, p), p.before
		}
	}
	if len(suspects) > 0 {
		if wait.Sleep(ctx, v.grace) == nil {
			v.compareOnce(ctx, suspects)
		} else {
			for _, p := range suspects {
				p.found, p.fault = unchecked, ctx.Err()
			}
		}
	}
	for _, p := range samples {
		if p.found == differs && !bytes.Equal(p.before, was[p]) {
			p.found = overwritten
		}
		switch p.found {
		case differs:
			v.met.stale.Inc()
			v.met.age.Observe(p.age().Seconds())
			v.log.Error("a cached row is stale", "server", p.server, "entry", p.name, "shard", p.place.shard, "age", p.age())
			fallthrough // it was compared too
		case fresh, absentOK:
			v.met.verified.Inc()
		}
		if p.found != differs {
			p.before, p.row = nil, origin.Row{} // free the bodies: Verify may hold ten thousand samples
		}
	}
}

// age returns how long ago the entry was cached.
func (p *sample) age() time.Duration {
	e, err := cache.Decode(p.before)
	if err != nil {
		return 0 // not reached: p.before is a value or an absence
	}
	return max(time.Since(e.WrittenAt), 0)
}
