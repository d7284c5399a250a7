package exec

import (
	"hash/maphash"
	"strconv"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/syntax"
	"ringside/sidecar/topology"
)

// whereaboutsSlots is how many rows an event loop remembers at most. Each takes four bytes.
const whereaboutsSlots = 1 << 20

// whereabouts remembers on which shard rows were last found, by their unique keys. A row takes the slot of any other
// that hashes alike. Nothing is ever invalidated, since a wrong entry only makes a wrong guess.
type whereabouts struct {
	slots []whereabout // nil until a statement has a key
	seed  maphash.Seed
	name  []byte // of the last row
}

type whereabout struct {
	tag   uint16 // more bits of the hash
	shard uint16 // 1 + its index in the topology; 0: the slot is free
}

// rowHash stands for a table, and the values of a unique key.
type rowHash uint64

func (w *whereabouts) hashOf(k *scatter.UniqueKey, text *syntax.Scanned, params *bind.Params) rowHash {
	if w.slots == nil {
		w.slots, w.seed = make([]whereabout, whereaboutsSlots), maphash.MakeSeed()
	}
	w.name = append(w.name[:0], k.Table...)
	for _, v := range k.Values {
		w.appendColumn(v.Column)
		w.name = v.AppendText(w.name, text, params)
	}
	return w.hashOfName()
}

func (w *whereabouts) appendColumn(name string) {
	w.name = append(w.name, 0)
	w.name = append(w.name, name...)
	w.name = append(w.name, 0)
}

func (w *whereabouts) hashOfName() rowHash {
	const maxKept = 1 << 10
	hash := maphash.Bytes(w.seed, w.name)
	if cap(w.name) > maxKept {
		w.name = nil
	}
	return rowHash(hash)
}

func (h rowHash) slot() int   { return int(h % whereaboutsSlots) }
func (h rowHash) tag() uint16 { return uint16(h >> 48) }

// find returns "" for a row that is not remembered.
func (w *whereabouts) find(t *topology.Topology, row rowHash) string {
	entry := w.slots[row.slot()]
	if entry.shard == 0 || entry.tag != row.tag() || int(entry.shard) > len(t.Shards) {
		return ""
	}
	return t.Shards[entry.shard-1].Name
}

func (w *whereabouts) note(t *topology.Topology, row rowHash, shard string) {
	w.slots[row.slot()] = whereabout{tag: row.tag(), shard: uint16(t.ShardIndex(shard) + 1)}
}

// NoteInserted tells Guess of the shard that a row with an id is sent to. table is schema.name.
func (s *Shared) NoteInserted(t *topology.Topology, table, column string, id int64, shard string) {
	w := &s.whereabouts
	if w.slots == nil {
		return
	}
	w.name = append(w.name[:0], table...)
	w.appendColumn(column)
	w.name = strconv.AppendInt(w.name, id, 10)
	w.note(t, w.hashOfName(), shard)
}
