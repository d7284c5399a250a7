package rowroute

import (
	"slices"

	"ringside/cache"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// Ref names the entry of row k in copy c of topology t.
func Ref(t *topology.Topology, c topology.Copy, k *keyspace.Key) cache.Ref {
	server := &t.Caches[c.Server]
	return cache.Ref{Server: server.Name, RunID: server.RunID, Name: entryName(c.Generation, t, k)}
}

// Uncached is the Ref of a row whose copy may not be used. It has no server, but it has the name, by which the cache
// coalesces concurrent loads of one row.
func Uncached(t *topology.Topology, k *keyspace.Key) cache.Ref {
	return cache.Ref{Name: entryName(t.Generation(k.CacheVnode), t, k)}
}

func entryName(generation uint64, t *topology.Topology, k *keyspace.Key) string {
	var buf [128]byte // most names fit, and then only the string is allocated
	return string(cache.AppendName(buf[:0], generation, t.Flush(k.ShardVnode), k.Text))
}

// Written lists the entries that a writer of row k poisons and deletes, the former owner's first.
func Written(t *topology.Topology, copies *topology.Copies, k *keyspace.Key) []cache.Ref {
	refs := make([]cache.Ref, copies.Cleans)
	for i := range refs {
		refs[i] = Ref(t, copies.Clean[i], k)
	}
	return refs
}

// Abandoned lists the entry of row k that readers used under topology before, if its server is still in use under t.
// It matters while t freezes the row (topology.Copies.Frozen): writers wait then, but other programs do not, and a
// sidecar that has not heard the shard's new view goes on reading that entry. before may be nil.
func Abandoned(before, t *topology.Topology, k *keyspace.Key) []cache.Ref {
	if before == nil {
		return nil
	}
	c := before.ReadCopy(shard.View{Epoch: before.Epoch, Phase: shard.Done}, k.CacheVnode, k.ShardVnode)
	if c.IsNone() {
		return nil
	}
	was := &before.Caches[c.Server]
	if i := t.CacheIndex(was.Name); i < 0 || was.RunID == "" || !was.SameCopies(&t.Caches[i]) {
		return nil
	}
	return []cache.Ref{Ref(before, c, k)}
}

// MayFill reports whether a reader may store a loaded row in entry ref, which it located at p. The shard had the given
// view during the load; t is the topology of that view, or nil if unknown. The reader may fill only an entry that
// writers delete under that view, whichever view the reader began by.
func MayFill(p *Place, ref cache.Ref, k *keyspace.Key, t *topology.Topology, view shard.View) bool {
	if t == nil || ref.Server == "" {
		return false
	}
	copies := t.Copies(view, k.CacheVnode, k.ShardVnode)
	if t == p.By { // the common case: equal copies have equal names, so none has to be built
		return copies.Cleaned(p.Copy)
	}
	return slices.Contains(Written(t, &copies, k), ref)
}
