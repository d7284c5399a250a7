package topology

import "slices"

// PerShard returns the unique indexes and exclusion constraints that an operator has accepted to hold only within each
// shard, as schema.name, unquoted and sorted. The slice is shared: read only.
func (t *Topology) PerShard() []string { return t.content.PerShard }

// SetPerShard adds an index to PerShard, or takes it out.
func SetPerShard(t *Topology, index string, perShard bool) (*Topology, error) {
	if t.Format() < Format3 {
		return nil, refuse("constraints hold across shards only in cluster format 3, and this cluster has format %d: "+
			"run `ringside cluster upgrade` first", t.Format())
	}
	return t.next(func(next *Content) {
		switch at, found := slices.BinarySearch(next.PerShard, index); {
		case perShard && !found:
			next.PerShard = slices.Insert(next.PerShard, at, index)
		case !perShard && found:
			next.PerShard = slices.Delete(next.PerShard, at, at+1)
		}
	})
}
