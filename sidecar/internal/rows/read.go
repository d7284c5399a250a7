package rows

import (
	"context"
	"time"

	"ringside/cache"
	"ringside/internal/rowroute"
	"ringside/shard/keyspace"
)

// Read implements proxy.Rows.
func (s *Service) Read(ctx context.Context, keys []keyspace.Key, got func(at []int, rows []rowroute.Row)) {
	out := make([]rowroute.Row, len(keys))
	open := make([]int, len(keys))
	for i := range keys {
		open[i] = i
	}
	var redirects map[int]*redirect // of those that were not where the map has them
	var waits context.Context       // bounds all the waits together
	for {
		t := s.current()
		open = s.readOnce(ctx, keys, open, redirects, out, got)
		if len(open) == 0 {
			return
		}
		if redirects == nil {
			redirects = map[int]*redirect{}
		}
		if s.followRedirects(ctx, open, redirects, out) {
			continue
		}
		if waits != nil && waits.Err() != nil {
			got(open, out)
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

// Refresh implements proxy.Rows. A shard that has requests waiting is left alone: what is cached still serves.
func (s *Service) Refresh(k keyspace.Key) {
	loc, err := s.locate(&k, "")
	if err != nil || loc.ref.Server == "" || s.Fleet.Busy(loc.shard) {
		return
	}
	ttl, negTTL := lifetimes(k.Keyspace, s.cfg.Degraded(loc.shard))
	s.Cache.Refresh(cache.Item{Ref: loc.ref, TTL: ttl, NegTTL: negTTL}, func(ctx context.Context, idx []int) ([]cache.Loaded, error) {
		return s.load(ctx, s.Fleet.LoadSpare, []keyspace.Key{k}, []source{loc.source}, idx), nil
	})
}

// readOnce reads the rows of the given indexes, and returns those that a newer topology may find elsewhere, which got has not been told.
func (s *Service) readOnce(ctx context.Context, keys []keyspace.Key, open []int, redirects map[int]*redirect, out []rowroute.Row, got func(at []int, rows []rowroute.Row)) (moved []int) {
	items, origins, index := make([]cache.Item, 0, len(open)), make([]source, 0, len(open)), make([]int, 0, len(open))
	var refused []int
	var served struct { // what holds for further rows of that table on that shard, which takes loads
		shard       string
		ks          *keyspace.Keyspace
		ttl, negTTL time.Duration
	}
	for _, i := range open {
		to := ""
		if d := redirects[i]; d != nil {
			to = d.to
		}
		loc, err := s.locate(&keys[i], to)
		if err != nil {
			out[i] = rowroute.Row{Err: err}
			moved = append(moved, i)
			continue
		}
		if ks := keys[i].Keyspace; ks != served.ks || loc.shard != served.shard {
			err := s.Fleet.RefusesLoads(loc.shard, ks)
			if err != nil && !s.Cache.Reads(loc.ref) {
				out[i] = rowroute.Row{Err: err}
				refused = append(refused, i)
				continue
			}
			if served.shard, served.ks = loc.shard, ks; err != nil {
				served.ks = nil
			}
			served.ttl, served.negTTL = lifetimes(ks, s.cfg.Degraded(loc.shard))
		}
		items = append(items, cache.Item{Ref: loc.ref, TTL: served.ttl, NegTTL: served.negTTL, Carry: loc.carry})
		origins = append(origins, loc.source)
		index = append(index, i)
	}
	if len(refused) > 0 { // before anything is asked of the cache for them
		got(refused, out)
	}
	if len(items) == 0 {
		return moved
	}
	// The load may outlive this call (another caller may have joined it), so it works on copies.
	wanted := make([]keyspace.Key, len(index))
	for n, i := range index {
		wanted[n] = keys[i]
	}
	keyspace.Unshare(wanted)
	there := make([]int, 0, len(index))
	s.Cache.ReadEach(ctx, items, func(ctx context.Context, idx []int) ([]cache.Loaded, error) {
		return s.load(ctx, s.Fleet.Load, wanted, origins, idx), nil
	}, func(at []int, results []cache.Result) {
		there = there[:0]
		for _, n := range at {
			i := index[n]
			out[i] = rowroute.Row{Found: results[n].Found, Body: results[n].Body, Err: publicError(results[n].Err)}
			if isStale(results[n].Err) {
				moved = append(moved, i)
			} else {
				there = append(there, i)
			}
		}
		if len(there) > 0 {
			got(there, out)
		}
	})
	return moved
}

// lifetimes decides how long a row, or its absence, is cached.
func lifetimes(ks *keyspace.Keyspace, degraded bool) (ttl, negTTL time.Duration) {
	if degraded {
		return min(ks.TTL, degradedTTL), min(ks.NegativeTTL, degradedTTL)
	}
	return ks.TTL, ks.NegativeTTL
}
