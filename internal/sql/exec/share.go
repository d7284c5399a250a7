package exec

import (
	"encoding/binary"
	"fmt"
	"time"

	"ringside/internal/sql/wire"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// A statement that runs on several shards must count each row once, although a move has some rows on two shards. The
// sidecar's map gives each shard a share of the keys, and a condition in the statement confines it to that share.
//
// The condition also checks, in the statement's own snapshot, that the shard serves the whole share. The shares are
// disjoint and complete because they come from one map, whenever each shard takes its snapshot. A map that is out of
// date fails the check, and the statement is repeated.
//
// Computing a row's vnode costs many times as much as reading it. So the filter is left out at first, and the check
// then also demands that the shard has no other rows than its share.

// filterFor is how long statements have the filter after a shard has failed the check.
const filterFor = 2 * time.Second

// share is the part of the rows that one shard counts.
type share struct {
	vnodes     []byte   // a bit for each, as the binary form of a bit string
	here, away [][]byte // keys whose override names this shard, or another one
}

// shares keeps the shares of one topology.
type shares struct {
	topology    *topology.Topology
	byShard     map[string]*share
	filterUntil time.Time
}

func (s *shares) of(t *topology.Topology, shard string) *share {
	if s.topology != t {
		s.topology, s.byShard = t, map[string]*share{}
	}
	if s.byShard[shard] == nil {
		s.byShard[shard] = newShare(t, shard)
	}
	return s.byShard[shard]
}

func newShare(t *topology.Topology, shard string) *share {
	s := &share{vnodes: make([]byte, 4+ring.Vnodes/8)}
	binary.BigEndian.PutUint32(s.vnodes, ring.Vnodes)
	for _, vnode := range t.Owned(shard) {
		s.vnodes[4+vnode/8] |= 0x80 >> (vnode % 8)
	}
	for _, o := range t.Overrides {
		if o.Shard == shard {
			s.here = append(s.here, []byte(o.ShardKey))
		} else {
			s.away = append(s.away, []byte(o.ShardKey))
		}
	}
	return s
}

// confinement writes the conditions of one statement. vnodes, here and away are SQL for the fields of a share.
type confinement struct {
	vnodes, here, away string
	filters, overrides bool
}

// confinement returns the conditions for a statement that has the parameters of addTo after the client's.
func (x *Execution) confinement() confinement {
	n := len(x.arguments.Values)
	return confinement{
		vnodes: fmt.Sprintf("$%d", n+1), here: fmt.Sprintf("$%d", n+2), away: fmt.Sprintf("$%d", n+3),
		// While a table is distributed, the home shard has rows of it that no part of a move tells of.
		filters:   x.Now().Before(x.shares.filterUntil) || x.topology.ChangingTable() != nil,
		overrides: len(x.topology.Overrides) > 0,
	}
}

func (x *Execution) share(session Session) *share { return x.shares.of(x.topology, session.Shard()) }

// expectMove makes the next statements filter their rows. An operator calls it when a request has met a conflict.
func (x *Execution) expectMove() { x.shares.filterUntil = x.Now().Add(filterFor) }

// addTo returns a with the share as three more parameters.
func (s *share) addTo(a wire.Arguments) wire.Arguments {
	a.Add(wire.OIDVarbit, wire.BinaryFormat, s.vnodes)
	a.Add(wire.OIDByteaArray, wire.BinaryFormat, wire.Array(wire.OIDBytea, s.here))
	a.Add(wire.OIDByteaArray, wire.BinaryFormat, wire.Array(wire.OIDBytea, s.away))
	return a
}

// condition confines one mention of a sharded table. key is its shard column, and vnode the column that stores the
// key's vnode, or empty.
func (c confinement) condition(key, vnode string) string {
	check := fmt.Sprintf("(select ringside.serves_share(%s, %s, %s, %t))", c.vnodes, c.here, c.away, !c.filters)
	if !c.filters {
		return check
	}
	if vnode == "" {
		vnode = "ringside.vnode(" + key + "::pg_catalog.text)"
	}
	// The server expects "= 1" to keep few rows, and would choose its joins for that.
	filter := fmt.Sprintf("pg_catalog.get_bit(%s, %s) operator(pg_catalog.<>) 0", c.vnodes, vnode)
	if c.overrides {
		among := "pg_catalog.convert_to(" + key + "::pg_catalog.text, 'UTF8') operator(pg_catalog.=) any"
		filter = fmt.Sprintf("(%s (%s) or not %[1]s (%[3]s) and %s)", among, c.here, c.away, filter)
	}
	return check + " and " + filter
}
