package handover

import (
	"ringside/internal/keyplace"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// duty is what is to be done with a key that a former owner has.
type duty uint8

const (
	leave duty = iota // it belongs there, or somebody else sees to it
	carry             // to its new owner
	stray             // it is of a vnode that the server has no business with: count it, and leave it
)

// placer says where keys belong by one topology. It is for one goroutine.
type placer struct {
	t      *topology.Topology
	keys   keyplace.Map
	hasher *ring.Hasher
}

func newPlacer(t *topology.Topology) *placer {
	return &placer{t: t, keys: keyplace.Of(t), hasher: ring.NewHasher()}
}

// owner returns the name of the server that owns a plain key once any hand-over is done; empty: none does.
func (p *placer) owner(key string) string {
	if i, _ := p.keys.PlaceKey(p.hasher, []byte(key)); i != ring.None {
		return p.t.Caches[i].Name
	}
	return ""
}

// duty decides what is done with one key on h.From. to is the new owner of a key that is carried. Entries of rows are
// left: their names are of a generation that is never read again, and they expire.
func (p *placer) duty(h topology.Handover, key string) (d duty, to string) {
	if !isPlain(key) {
		return leave, ""
	}
	owner, i := p.keys.PlaceKey(p.hasher, []byte(key))
	switch {
	case owner == ring.None:
		return leave, ""
	case i >= 0 && p.t.Handovers[i] == h:
		return carry, p.t.Caches[owner].Name
	case p.t.Caches[owner].Name == h.From, i >= 0 && p.t.Handovers[i].From == h.From:
		return leave, ""
	}
	return stray, ""
}

// newOwner returns the name of the server that gets a key of one of databasesOf; empty: the key stays. Outside database
// 0 every name is the application's, also one that begins like ringside's own.
func (p *placer) newOwner(h topology.Handover, db int, key string) string {
	if db > 0 {
		return serverOf(p.t, db)
	}
	_, to := p.duty(h, key)
	return to
}
