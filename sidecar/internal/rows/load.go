package rows

import (
	"context"

	"ringside/cache"
	"ringside/internal/panics"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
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
	var wg panics.Group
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
	// The rows may be of a new incarnation, although the leases are older. See package cleanrestart.
	withheld := s.Fleet.WithholdsAll(sources[idx[0]].shard)
	for n, i := range idx {
		row := &found[n]
		if row.Err == nil && misrouted(sources[i].current, t, view, &wanted[n], row.Found) {
			out[n].Err = &shard.StaleViewError{Shard: sources[i].shard, View: view}
			continue
		}
		cacheable := !row.Uncacheable && !withheld
		out[n] = cache.Loaded{
			Found: row.Found, Body: row.Body, Err: row.Err,
			MayFill: cacheable && rowroute.MayFill(&sources[i].Place, sources[i].ref, &wanted[n], t, view),
		}
	}
	if t == nil {
		s.Inbox.Wake()
	}
}

// misrouted reports whether a shard's answer may be wrong because the row's table has changed its kind since topology
// by, which chose the shard. t is the topology of the shard's view, or nil if unknown. The shard cannot tell by itself:
//
//  1. A sidecar sends the load of a row of a home table to the home shard, and stalls.
//  2. The table is sharded, and the home shard deletes the row, which another shard owns.
//  3. The load asks for no owner, and finds no row.
func misrouted(by, t *topology.Topology, view shard.View, k *keyspace.Key, found bool) bool {
	switch {
	case view.Epoch <= by.Epoch || by.Format() == topology.Format1:
		return false
	case t != nil:
		return t.OnHome(k.Keyspace) != k.Home
	}
	return k.Home || !found // a table becomes a home table only while no other shard has a row of it
}
