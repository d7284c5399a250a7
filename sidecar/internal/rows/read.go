package rows

import (
	"context"
	"time"

	"ringside/cache"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
)

// Read reads the rows of keys. As results arrive it calls got, on the caller's goroutine, with their indexes; each
// index is reported once. A row that its shard refuses is redirected, or read again by a later shard map, for about
// Config.PhaseTimeout.
func (s *Service) Read(ctx context.Context, keys []keyspace.Key, got func(at []int, rows []rowroute.Row)) {
	out := make([]rowroute.Row, len(keys))
	pending := make([]int, len(keys))
	for i := range keys {
		pending[i] = i
	}
	var redirects map[int]*redirect // by index, for the rows that a shard has refused
	var waits context.Context       // bounds all waits together
	for {
		t := s.current()
		pending = s.readOnce(ctx, keys, pending, redirects, out, got)
		if len(pending) == 0 {
			return
		}
		if redirects == nil {
			redirects = map[int]*redirect{}
		}
		if s.followRedirects(ctx, pending, redirects, out) {
			continue
		}
		if waits != nil && waits.Err() != nil {
			got(pending, out)
			return
		}
		if waits == nil {
			var cancel context.CancelFunc
			waits, cancel = context.WithTimeout(ctx, s.cfg.PhaseTimeout)
			defer cancel()
		}
		s.Inbox.Suspect()
		s.Inbox.AwaitOther(waits, t, mapRetry)
	}
}

// Refresh reloads the cached copy of a row in the background. It does nothing while requests wait for the row's shard,
// because the present copy can still be served.
func (s *Service) Refresh(k keyspace.Key) {
	loc, err := s.locate(&k, "")
	if err != nil || loc.ref.Server == "" || s.Fleet.Busy(loc.shard) {
		return
	}
	ttl, negTTL := lifetimes(k.Keyspace, s.cfg.Degraded(loc.shard))
	item := cache.Item{Ref: loc.ref, TTL: ttl, NegTTL: negTTL}
	s.Cache.Refresh(item, func(ctx context.Context, idx []int) ([]cache.Loaded, error) {
		return s.load(ctx, s.Fleet.LoadSpare, []keyspace.Key{k}, []source{loc.source}, idx), nil
	})
}

// readOnce reads the rows at the pending indexes into out and reports them to got. It holds back, and returns, the
// indexes of the rows that a later topology may find elsewhere.
func (s *Service) readOnce(
	ctx context.Context, keys []keyspace.Key, pending []int, redirects map[int]*redirect,
	out []rowroute.Row, got func(at []int, rows []rowroute.Row),
) (moved []int) {
	items, sources, index := make([]cache.Item, 0, len(pending)), make([]source, 0, len(pending)), make([]int, 0, len(pending))
	var refused []int
	var last struct { // the last shard and keyspace found to accept loads, so that a run of rows is checked once
		shard       string
		ks          *keyspace.Keyspace
		ttl, negTTL time.Duration
	}
	for _, i := range pending {
		to := ""
		if r := redirects[i]; r != nil {
			to = r.to
		}
		loc, err := s.locate(&keys[i], to)
		if err != nil {
			if out[i] = (rowroute.Row{Err: err}); isStale(err) {
				moved = append(moved, i)
			} else {
				refused = append(refused, i)
			}
			continue
		}
		if ks := keys[i].Keyspace; ks != last.ks || loc.shard != last.shard {
			err := s.Fleet.RefusesLoads(loc.shard, ks)
			if err != nil && !s.Cache.Reads(loc.ref) {
				out[i] = rowroute.Row{Err: err}
				refused = append(refused, i)
				continue
			}
			if last.shard, last.ks = loc.shard, ks; err != nil {
				last.ks = nil
			}
			last.ttl, last.negTTL = lifetimes(ks, s.cfg.Degraded(loc.shard))
		}
		items = append(items, cache.Item{Ref: loc.ref, TTL: last.ttl, NegTTL: last.negTTL, Carry: loc.carry})
		sources = append(sources, loc.source)
		index = append(index, i)
	}
	if len(refused) > 0 { // report them first, so that they do not wait for the cache
		got(refused, out)
	}
	if len(items) == 0 {
		return moved
	}
	// Another caller may join the load, which then outlives this call, so the load gets copies of the keys.
	wanted := make([]keyspace.Key, len(index))
	for n, i := range index {
		wanted[n] = keys[i]
	}
	keyspace.Unshare(wanted)
	ready := make([]int, 0, len(index))
	s.Cache.ReadEach(ctx, items, func(ctx context.Context, idx []int) ([]cache.Loaded, error) {
		return s.load(ctx, s.Fleet.Load, wanted, sources, idx), nil
	}, func(at []int, results []cache.Result) {
		ready = ready[:0]
		for _, n := range at {
			i := index[n]
			err := keepRefusal(ctx, out[i].Err, results[n].Err)
			out[i] = rowroute.Row{Found: results[n].Found, Body: results[n].Body, Err: publicError(err)}
			if isStale(err) {
				moved = append(moved, i)
			} else {
				ready = append(ready, i)
			}
		}
		if len(ready) > 0 {
			got(ready, out)
		}
	})
	return moved
}

// degradedTTL caps the lifetime of the entries of a shard whose changes may be noticed late.
const degradedTTL = time.Second

// lifetimes returns how long a row, and the absence of a row, is cached.
func lifetimes(ks *keyspace.Keyspace, degraded bool) (ttl, negTTL time.Duration) {
	if degraded {
		return min(ks.TTL, degradedTTL), min(ks.NegativeTTL, degradedTTL)
	}
	return ks.TTL, ks.NegativeTTL
}
