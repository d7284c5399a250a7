package rows

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/cache"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// verifier compares cached rows with the shards: the check, from outside the protocol, that the protocol holds. It changes nothing.
type Verifier struct {
	backend   *Backend
	servers   *cache.Servers
	keyspaces *keyspace.Set
	grace     time.Duration // a difference that is gone by then was a deletion under way
	met       *verifyMetrics
	log       *slog.Logger
}

// NewVerifier returns a Verifier that reads entries through servers.
func NewVerifier(b *Backend, servers *cache.Servers, keyspaces *keyspace.Set, reg prometheus.Registerer, log *slog.Logger) *Verifier {
	return &Verifier{backend: b, servers: servers, keyspaces: keyspaces, grace: verifyGrace, met: newVerifyMetrics(reg), log: log}
}

const (
	// verifyGrace is how long a changed row's entry may stay: no longer than a shard's changes may lag before it is degraded.
	verifyGrace = 2 * time.Second
	// verifyBatch is how many entries are compared at once.
	verifyBatch = 64
	// verifyPatience is how long a session is asked for, every verifyAgain, before entries are left unchecked.
	verifySessionWait, verifySessionRetry = 2 * time.Second, 20 * time.Millisecond
	// scanWithin bounds going through the names of entries.
	scanTimeout = 15 * time.Second
)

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
			Help: "Age of stale cached rows when they were found, since they were cached.", Buckets: []float64{1, 2, 5, 10, 30, 60, 300, 600, 3600, 86400},
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}),
	}
	reg.MustRegister(m.verified, m.stale, m.age)
	return m
}

// finding is what the comparison of one entry has come to.
type finding uint8

const (
	unchecked   finding = iota // the shard or the cache server did not say
	superseded                 // nobody reads the entry
	overwritten                // it was written, or ended, meanwhile
	fresh
	absentOK // there is no such row, as the entry says
	differs
)

// specimen is an entry that is looked at.
type sample struct {
	server, runID, name string

	key    keyspace.Key
	place  location
	before []byte
	found  finding
	fault  error
	row    origin.Row
}

// judge compares an entry, a value or an absence as it was before and after its row was read from the shard, with that row. Pure.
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

// look compares entries once. The samples' results are in them.
func (v *Verifier) compareOnce(ctx context.Context, samples []*sample) {
	hasher := ring.NewHasher()
	var counting []*sample
	for _, p := range samples {
		p.found, p.fault = superseded, nil
		if v.isRead(hasher, p) {
			p.found = unchecked
			counting = append(counting, p)
		}
	}
	before, faults := v.entries(ctx, counting)
	var open []*sample
	for i, p := range counting {
		p.before, p.fault = before[i], faults[i]
		switch kind := cache.Kind(p.before); {
		case p.fault != nil:
		case kind == cache.KindValue, kind == cache.KindAbsent:
			open = append(open, p)
		default:
			p.found = overwritten
		}
	}
	v.load(ctx, open)
	after, faults := v.entries(ctx, open)
	for i, p := range open {
		if p.fault == nil {
			p.fault = faults[i]
		}
		if p.fault == nil {
			p.found, p.fault = compareEntry(p.before, after[i], p.row), p.row.Err
		}
	}
}

// counts reports whether readers look at an entry, and if so notes in p of which row it is.
func (v *Verifier) isRead(hasher *ring.Hasher, p *sample) bool {
	_, _, key, ok := cache.ParseName(p.name)
	if !ok {
		return false
	}
	var k keyspace.Key
	if isRow, err := v.keyspaces.Match(hasher, []byte(key), &k); err != nil || !isRow {
		return false
	}
	where, err := v.backend.locate(&k, "")
	p.key, p.place = k, where
	return err == nil && where.ref.Server == p.server && where.ref.Name == p.name
}

// entries reads the entries of samples, those of one server together.
func (v *Verifier) entries(ctx context.Context, samples []*sample) ([][]byte, []error) {
	out, faults := make([][]byte, len(samples)), make([]error, len(samples))
	type process struct{ server, runID string }
	of := map[process][]int{}
	for i, p := range samples {
		of[process{p.server, p.runID}] = append(of[process{p.server, p.runID}], i)
	}
	for at, members := range of {
		names := make([]string, len(members))
		for m, i := range members {
			names[m] = samples[i].name
		}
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
	of := map[batch][]*sample{}
	for _, p := range samples {
		b := batch{p.place.shard, p.key.Keyspace}
		of[b] = append(of[b], p)
	}
	for b, members := range of {
		keys := make([]keyspace.Key, len(members))
		for i, p := range members {
			keys[i] = p.key
		}
		found, err := v.loadBetweenRequests(ctx, b.shard, b.ks, keys)
		for i, p := range members {
			if p.fault = err; err == nil {
				p.row = found[i]
			}
		}
	}
}

// loadBetweenRequests reads rows in a moment in which requests leave a session. A sidecar has no more sessions than its requests need, so most moments may be none.
func (v *Verifier) loadBetweenRequests(ctx context.Context, name string, ks *keyspace.Keyspace, keys []keyspace.Key) ([]origin.Row, error) {
	again := time.NewTicker(verifySessionRetry)
	defer again.Stop()
	for until := time.Now().Add(verifySessionWait); ; {
		rows, _, err := v.backend.Fleet.LoadSpare(ctx, name, ks, keys)
		if !errors.Is(err, shard.ErrOverloaded) || time.Now().After(until) {
			return rows, err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return nil, err
		}
	}
}

// compare looks at entries, at most verifyBatch, and at those that differ once more after a while: an entry that has not changed in all that time, and
// differs from its row both times, is stale. What is stale is counted and told.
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
		timer := time.NewTimer(v.grace)
		select {
		case <-timer.C:
			v.compareOnce(ctx, suspects)
		case <-ctx.Done():
			for _, p := range suspects {
				p.found, p.fault = unchecked, ctx.Err()
			}
		}
		timer.Stop()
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
			p.before, p.row = nil, origin.Row{} // there may be ten thousand
		}
	}
}

// age is how long ago the entry was cached.
func (p *sample) age() time.Duration {
	e, err := cache.Decode(p.before)
	if err != nil {
		return 0 // only values and absences are asked
	}
	return max(time.Since(e.WrittenAt), 0)
}
