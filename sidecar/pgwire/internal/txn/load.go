package txn

import (
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// maxCountedKeys bounds the work of counting one statement, and its weight.
const maxCountedKeys = 64

// Load counts the requests to the shards.
type Load interface {
	RecordShardKey(key []byte, vnode uint16)
	RecordHome()
}

// countLoad counts a statement once for each of its shard keys, or for the home tables. One that reads every shard does
// not count, since no move of keys would spare a shard that statement.
func (m *Manager) countLoad(p exec.Placement) {
	switch load := m.deps.Load; {
	case load == nil, p.Method == plan.Insert: // each of its parts is counted
	case p.Check == exec.CheckHome && p.Shard == m.topology().Home(): // and not on a copy of a reference table
		load.RecordHome()
	default:
		for i := 0; i < len(p.Keys); i += (len(p.Keys) + maxCountedKeys - 1) / maxCountedKeys {
			load.RecordShardKey(p.Keys[i].Text, p.Keys[i].Vnode)
		}
	}
}
