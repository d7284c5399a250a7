package shares

import (
	"slices"

	"ringside/ring"
)

// Placement maps vnodes to the indexes of cache servers. *topology.Topology implements it.
type Placement interface {
	PlainTable() []uint16 // for the plain keys of database 0
	CacheTable() []uint16 // for the copies of rows
}

// Shares counts the vnodes of each cache server, in the order of the topology, as they are once any hand-over is done.
// Plain keys and copies of rows lie apart while a server that is down keeps its keys, or database 0 is whole.
type Shares struct {
	Plain []int // for the plain keys of database 0
	Rows  []int // for the copies of rows; nil in a cluster without shards
	// Owners maps each vnode to its server, for what Main counts. It is shared: read only.
	Owners []uint16
}

// Of returns the shares in a cluster with so many shards. plain is the result of keyplace.Vnodes.
func Of(p Placement, plain []int, shards int) Shares {
	s := Shares{Plain: plain, Owners: p.PlainTable()}
	if shards > 0 {
		s.Owners = p.CacheTable()
		s.Rows = ring.Counts(s.Owners, len(plain))
	}
	return s
}

// Main returns the counts to show where there is room for only one: Rows in a cluster with shards, and else Plain.
func (s Shares) Main() []int {
	if s.Rows == nil {
		return s.Plain
	}
	return s.Rows
}

// Differ reports whether Plain has to be shown beside Main.
func (s Shares) Differ() bool { return !slices.Equal(s.Plain, s.Main()) }
