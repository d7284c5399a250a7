package keyspace

import (
	"slices"

	"ringside/ring"
)

// HasColumns reports whether the fields of the pattern are exactly these distinct columns, in any order.
func (k *Keyspace) HasColumns(columns []string) bool {
	return len(columns) == len(k.Fields) &&
		!slices.ContainsFunc(k.Fields, func(f Field) bool { return !slices.Contains(columns, f.Name) })
}

// NamesRowsLike reports whether both keyspaces have the same fields, in any order, and the same shard key. If they are
// on one table, a row's key in one then tells its key in the other.
func (k *Keyspace) NamesRowsLike(other *Keyspace) bool {
	return k.ShardBy == other.ShardBy && len(k.Fields) == len(other.Fields) &&
		!slices.ContainsFunc(k.Fields, func(f Field) bool { return !slices.Contains(other.Fields, f) })
}

// In returns the key that the row of k has in another keyspace on its table. ok is false if that keyspace does not name
// rows alike, or has no key for this one (see AppendKey). The result shares memory with k.
func (k *Key) In(other *Keyspace) (alias Key, ok bool) {
	if !k.Keyspace.NamesRowsLike(other) {
		return Key{}, false
	}
	alias = *k
	alias.Keyspace, alias.Values = other, make([][]byte, len(other.Fields))
	for i, f := range other.Fields {
		alias.Values[i] = k.Values[slices.Index(k.Keyspace.Fields, f)]
	}
	if alias.Text, ok = other.AppendKey(nil, alias.Values); !ok {
		return Key{}, false
	}
	alias.CacheVnode = ring.Vnode(ring.CacheKey(alias.Text))
	return alias, true
}
