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

// loader is Fleet.Load or Fleet.LoadSpare.
type loader func(
	ctx context.Context, shard string, ks *keyspace.Keyspace, keys []keyspace.Key,
) ([]origin.Row, shard.View, error)

// load reads the rows at the indexes idx from their shards. The rows of one keyspace on one shard form a batch, which
// takes one statement, and the batches run concurrently.
func (s *Service) load(ctx context.Context, from loader, keys []keyspace.Key, sources []source, idx []int) []cache.Loaded {
	type batch struct {
		shard string
		ks    *keyspace.Keyspace
	}
	out := make([]cache.Loaded, len(idx))
	batchOf := func(n int) batch { return batch{sources[idx[n]].shard, keys[idx[n]].Keyspace} }
	n := 1
	for n < len(idx) && batchOf(n) == batchOf(0) {
		n++
	}
	if n == len(idx) { // the common case: a single batch
		s.loadBatch(ctx, from, keys, sources, idx, out)
		return out
	}
	batches := map[batch][]int{} // positions in idx
	for n := range idx {
		batches[batchOf(n)] = append(batches[batchOf(n)], n)
	}
	var wg sync.WaitGroup
	for _, members := range batches {
		wg.Go(func() {
			batchIdx, loaded := make([]int, len(members)), make([]cache.Loaded, len(members))
			for m, n := range members {
				batchIdx[m] = idx[n]
			}
			s.loadBatch(ctx, from, keys, sources, batchIdx, loaded)
			for m, n := range members {
				out[n] = loaded[m]
			}
		})
	}
	wg.Wait()
	return out
}

// loadBatch reads rows of one keyspace from one shard into out.
func (s *Service) loadBatch(
	ctx context.Context, from loader, keys []keyspace.Key, sources []source, idx []int, out []cache.Loaded,
) {
	wanted := make([]keyspace.Key, len(idx))
	for n, i := range idx {
		wanted[n] = keys[i]
		s.cfg.Heat.Record(&wanted[n])
	}
	found, view, err := from(ctx, sources[idx[0]].shard, wanted[0].Keyspace, wanted)
	if err != nil {
		for n := range out {
			out[n].Err = err
		}
		return
	}
	t := s.Rule.Topologies.At(view.Epoch)
	for n, i := range idx {
		row := &found[n]
		out[n] = cache.Loaded{
			Found: row.Found, Body: row.Body, Err: row.Err,
			MayFill: rowroute.MayFill(&sources[i].Place, sources[i].ref, &wanted[n], t, view),
		}
	}
	if t == nil {
		s.Inbox.Wake()
	}
}
