package txn

import (
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// maxCountedKeys is how many shard keys of one statement are counted at most. It bounds both the work of counting and
// the statement's weight.
const maxCountedKeys = 64

// Load counts the requests to the shards, so that hot shard keys can be found and the shards balanced.
type Load interface {
	// RecordShardKey counts one request for a shard key, which hashes to the bucket vnode.
	RecordShardKey(key []byte, vnode uint16)
	// RecordHome counts one request for the tables that exist only on the home shard.
	RecordHome()
}

// countLoad counts a statement that runs where p says in Deps.Load: once for each of its shard keys, or for a sample of
// at most maxCountedKeys of them, or once for the unsharded tables. A statement that reads every shard does not count,
// since no move of keys would spare a shard that statement. An INSERT on several shards is counted by its parts.
func (m *Manager) countLoad(p exec.Placement) {
	switch load := m.deps.Load; {
	case load == nil, p.Method == plan.Insert:
		// An INSERT on several shards is counted by its parts.
	case p.Check == exec.CheckHome && p.Shard == m.topology().Home():
		// A read of a reference table's copy on another shard does not count.
		load.RecordHome()
	default:
		for i := 0; i < len(p.Keys); i += (len(p.Keys) + maxCountedKeys - 1) / maxCountedKeys {
			load.RecordShardKey(p.Keys[i].Text, p.Keys[i].Vnode)
		}
	}
}
