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
	return string(cache.AppendName(buf[:0], generation, t.RowFlush(topology.RowOf(k)), k.Text))
}

// Written lists the entries that a writer of row k poisons and deletes, the former owner's first.
func Written(t *topology.Topology, copies *topology.Copies, k *keyspace.Key) []cache.Ref {
	refs := make([]cache.Ref, copies.Cleans)
	for i := range refs {
		refs[i] = Ref(t, copies.Clean[i], k)
	}
	return refs
}

// Frozen lists the entries to delete when another program changes row k while topology t freezes it
// (topology.Copies.Frozen). That view names no entry, because writers wait it out. Other programs do not wait, and
// other sidecars may be one view behind or ahead:
//
//  1. The shard ends the freeze, and a reader fills the row's new entry.
//  2. Another program changes the row.
//  3. The follower has not heard the new view yet. Had it deleted nothing, the entry would be stale until its TTL ends.
//
// before is the topology that the shard came from, or nil if unknown. Its entry is left out if t has lost that server.
func Frozen(before, t *topology.Topology, k *keyspace.Key) []cache.Ref {
	var refs []cache.Ref
	for _, by := range []*topology.Topology{before, t} {
		if by == nil {
			continue
		}
		c := by.RowReadCopy(shard.View{Epoch: by.Epoch, Phase: shard.Done}, topology.RowOf(k))
		if c.IsNone() {
			continue
		}
		server := &by.Caches[c.Server]
		if i := t.CacheIndex(server.Name); i >= 0 && server.RunID != "" && server.SameCopies(&t.Caches[i]) {
			refs = append(refs, Ref(by, c, k))
		}
	}
	return refs
}

// MayFill reports whether a reader may store a loaded row in entry ref, which it located at p. The shard had the given
// view during the load; t is the topology of that view, or nil if unknown. The reader may fill only an entry that
// writers delete under that view, whichever view the reader began by.
func MayFill(p *Place, ref cache.Ref, k *keyspace.Key, t *topology.Topology, view shard.View) bool {
	if t == nil || ref.Server == "" {
		return false
	}
	copies := t.RowCopies(view, topology.RowOf(k))
	if t == p.By { // the common case: equal copies have equal names, so none has to be built
		return copies.Cleaned(p.Copy)
	}
	return slices.Contains(Written(t, &copies, k), ref)
}
