package topology

import (
	"cmp"

	"ringside/ring"
	"ringside/shard/keyspace"
)

// Location says where a key lives, and why. Its JSON is the answer of /ring/lookup.
type Location struct {
	Key        string `json:"key"`
	Keyspace   string `json:"keyspace"` // "plain" when no table keyspace matches
	CacheVnode uint16 `json:"cache_vnode"`
	Cache      string `json:"cache"` // name; empty: no server owns the vnode
	Database   int    `json:"database,omitempty"`
	Whole      bool   `json:"whole,omitempty"` // it is a plain key of a whole database
	// The following are about rows only.
	ShardKey   *string `json:"shard_key,omitempty"`
	ShardVnode *uint16 `json:"shard_vnode,omitempty"`
	Shard      *string `json:"shard,omitempty"`
	Epoch      uint64  `json:"epoch"`
}

// Plain is the keyspace that a Location names for keys that are no rows.
const Plain = "plain"

// LocateIn is Locate for a key of any database, whose number must be below Databases. Only database 0 has rows.
func (t *Topology) LocateIn(keyspaces *keyspace.Set, db int, key []byte) (Location, error) {
	if db == 0 {
		return t.Locate(keyspaces, key)
	}
	return Location{
		Key: string(key), Keyspace: Plain, CacheVnode: ring.NewHasher().Vnode(ring.CacheKey(key)),
		Cache: t.nameAt(t.databaseOf[db]), Database: db, Whole: true, Epoch: t.Epoch,
	}, nil
}

// Locate works out where a key of database 0 lives. The error is a *keyspace.BadKeyError.
func (t *Topology) Locate(keyspaces *keyspace.Set, key []byte) (Location, error) {
	var k keyspace.Key
	h := ring.NewHasher()
	isRow, err := keyspaces.Match(h, key, &k)
	if err != nil {
		return Location{}, err
	}
	l := Location{Key: string(key), Keyspace: Plain, CacheVnode: h.Vnode(ring.CacheKey(key)), Epoch: t.Epoch}
	if !isRow {
		l.Cache = cmp.Or(t.poolHolder(key, l.CacheVnode), t.plainOwnerName(l.CacheVnode))
		l.Whole = t.databaseOf[0] != ring.None
		return l, nil
	}
	l.Cache = t.ownerName(l.CacheVnode)
	shardKey, vnode, name := string(k.ShardKey), k.ShardVnode, ""
	if i := t.RowShard(&k); i != ring.None {
		name = t.Shards[i].Name
	}
	l.Keyspace, l.ShardKey, l.ShardVnode, l.Shard = k.Keyspace.Name, &shardKey, &vnode, &name
	return l, nil
}
