package rows

import (
	"context"
	"sync"

	"ringside/cache"
	"ringside/internal/rowroute"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// loader is one of the ways of a fleet to load rows: Load, or LoadSpare.
type loader func(ctx context.Context, shard string, ks *keyspace.Keyspace, keys []keyspace.Key) ([]origin.Row, shard.View, error)

// load reads rows from their shards, all shards at the same time and the rows of one table on one shard in one statement.
func (s *Service) load(ctx context.Context, from loader, keys []keyspace.Key, origins []source, idx []int) []cache.Loaded {
	type batch struct {
		shard string
		ks    *keyspace.Keyspace
	}
	out := make([]cache.Loaded, len(idx))
	of := func(n int) batch { return batch{origins[idx[n]].shard, keys[idx[n]].Keyspace} }
	n := 1
	for n < len(idx) && of(n) == of(0) {
		n++
	}
	if n == len(idx) { // as nearly always
		s.loadSome(ctx, from, keys, origins, idx, out)
		return out
	}
	batches := map[batch][]int{} // positions in idx
	for n := range idx {
		batches[of(n)] = append(batches[of(n)], n)
	}
	var wg sync.WaitGroup
	for _, members := range batches {
		wg.Go(func() {
			some, loaded := make([]int, len(members)), make([]cache.Loaded, len(members))
			for m, n := range members {
				some[m] = idx[n]
			}
			s.loadSome(ctx, from, keys, origins, some, loaded)
			for m, n := range members {
				out[n] = loaded[m]
			}
		})
	}
	wg.Wait()
	return out
}

// loadSome reads rows of one table from one shard.
func (s *Service) loadSome(ctx context.Context, from loader, keys []keyspace.Key, origins []source, idx []int, out []cache.Loaded) {
	wanted := make([]keyspace.Key, len(idx))
	for n, i := range idx {
		wanted[n] = keys[i]
		s.cfg.Heat.Record(&wanted[n])
	}
	found, view, err := from(ctx, origins[idx[0]].shard, wanted[0].Keyspace, wanted)
	if err != nil {
		for n := range out {
			out[n].Err = err
		}
		return
	}
	t := s.Rule.Topologies.At(view.Epoch)
	for n, i := range idx {
		row := &found[n]
		out[n] = cache.Loaded{Found: row.Found, Body: row.Body, Err: row.Err, MayFill: rowroute.MayFill(&origins[i].Place, origins[i].ref, &wanted[n], t, view)}
	}
	if t == nil {
		s.Inbox.Wake()
	}
}
