package topology

import (
	"slices"

	"ringside/internal/tabletoken"
	"ringside/shard/keyspace"
)

// Row is what decides the names and places of a row's cached copies. A nil Keyspace stands for one whose table is
// sharded and that was never flushed by itself.
type Row struct {
	Keyspace               *keyspace.Keyspace
	CacheVnode, ShardVnode uint16
}

// RowOf returns the Row of a key.
func RowOf(k *keyspace.Key) Row { return Row{k.Keyspace, k.CacheVnode, k.ShardVnode} }

// KeyspaceFlush is the epoch in which a keyspace was last flushed by itself.
type KeyspaceFlush struct {
	Keyspace string `json:"keyspace"`
	Epoch    uint64 `json:"epoch"`
}

// exception returns the table of ks if it needs more than its rows' vnodes say, else nil.
func (t *Topology) exception(ks *keyspace.Keyspace) *Table {
	if t.exceptional == nil || ks == nil {
		return nil
	}
	return t.exceptional[ks.Table]
}

// OnHome reports whether all rows of a keyspace are on the home shard.
func (t *Topology) OnHome(ks *keyspace.Keyspace) bool {
	table := t.exception(ks)
	return table != nil && table.Kind.OnHome()
}

// Switching reports whether writes of a keyspace must wait, because other sidecars may still read its rows from the
// home shard, which does not see writes on their new owners.
func (t *Topology) Switching(ks *keyspace.Keyspace) bool {
	table := t.exception(ks)
	return table != nil && table.Step == TableSwitching
}

// MayHaveCopies is Table.MayHaveCopies for the table of a keyspace.
func (t *Topology) MayHaveCopies(ks *keyspace.Keyspace) bool {
	table := t.exception(ks)
	return table != nil && table.MayHaveCopies()
}

// RowShard returns the index in Shards of the shard that has a row, or ring.None.
func (t *Topology) RowShard(k *keyspace.Key) uint16 {
	if t.OnHome(k.Keyspace) {
		return t.home
	}
	return t.ShardOf(k.ShardKey, k.ShardVnode)
}

// RowFlush is the f of a row's entry names: the last epoch in which its vnode, its table or its keyspace was flushed.
// The vnode does not count in a home table, because its owner has nothing to do with the row.
func (t *Topology) RowFlush(r Row) uint64 {
	return t.RowFlushFrom(r.Keyspace, t.flush.at(r.ShardVnode))
}

// RowFlushFrom is RowFlush for a caller that has looked up the flush generation of the row's shard vnode.
func (t *Topology) RowFlushFrom(ks *keyspace.Keyspace, ofVnode uint64) uint64 {
	if ks == nil {
		return ofVnode
	}
	if tabletoken.Is(ks) {
		return 0 // a flush gives the results other names, so it need not hold up the writers of their tokens
	}
	flush := ofVnode
	if table := t.exception(ks); table != nil {
		if table.Kind.OnHome() {
			flush = 0
		}
		flush = max(flush, table.Flush)
	}
	return max(flush, t.KeyspaceFlush(ks.Name))
}

// KeyspaceFlush returns the epoch in which a keyspace was last flushed by itself, or 0.
func (t *Topology) KeyspaceFlush(name string) uint64 {
	if name == tabletoken.Prefix {
		return t.Results().HomeFlush()
	}
	for i := range t.content.Flushes {
		if f := &t.content.Flushes[i]; f.Keyspace == name {
			return f.Epoch
		}
	}
	return 0
}

// FlushKeyspaces makes all that is cached of the named keyspaces useless, on every shard. Format 1 has no place to
// record a keyspace, so there it flushes all of them.
func FlushKeyspaces(t *Topology, names ...string) (*Topology, error) {
	return t.next(func(next *Content) {
		if t.Format() == Format1 {
			next.Flush = Same(next.Epoch)
			return
		}
		for _, name := range names {
			if name == tabletoken.Prefix { // the keyspace of tokens
				next.flushResults()
				continue
			}
			next.Flushes = slices.DeleteFunc(next.Flushes, func(f KeyspaceFlush) bool { return f.Keyspace == name })
			next.Flushes = append(next.Flushes, KeyspaceFlush{name, next.Epoch})
		}
	})
}

// StandIns returns keyspaces that between them have every flush generation that a keyspace can have under t. They are
// for deleting the copies of a row whose keyspace this sidecar lacks.
func (t *Topology) StandIns() []*keyspace.Keyspace {
	tables := []string{""}
	for _, table := range t.content.Tables {
		if table.Flush > 0 {
			tables = append(tables, table.Name)
		}
	}
	var all []*keyspace.Keyspace
	for _, table := range tables {
		all = append(all, &keyspace.Keyspace{Table: table})
		for _, f := range t.content.Flushes {
			all = append(all, &keyspace.Keyspace{Name: f.Keyspace, Table: table})
		}
	}
	return all
}

// flushesTables reports whether a table, a keyspace or the cached results were flushed after the given epoch.
func (t *Topology) flushesTables(from uint64) bool {
	return max(t.content.Results.Flush, t.content.Results.Upgraded) > from ||
		slices.ContainsFunc(t.content.Tables, func(table Table) bool { return table.Flush > from }) ||
		slices.ContainsFunc(t.content.Flushes, func(f KeyspaceFlush) bool { return f.Epoch > from })
}
