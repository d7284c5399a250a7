package exec

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// A statement that runs on several shards must count each row once, although a move has some rows on two shards. The
// sidecar's map gives each shard a share of the keys, and a condition in the statement confines it to that share.
//
// The condition also checks, in the statement's own snapshot, that the shard serves the whole share. The shares are
// disjoint and complete because they come from one map, whenever each shard takes its snapshot. A map that is out of
// date fails the check, and the statement is repeated with the next of three conditions, each of which costs more:
//
//	byDigest  the shard has exactly the vnodes of the share, by a digest of their bitmap, and nothing is moving
//	byBitmap  it serves the share, which may have overrides, and has no other rows
//	byFilter  it serves the share, and each row is tested. Computing a row's vnode costs many times as much as reading it
//
// A session that holds the fence of a shard at rest has proved byDigest already. Its parts get no digest.

type shareCheck uint8

const (
	byDigest shareCheck = iota
	byBitmap
	byFilter
)

// How long statements go without a condition that a shard has failed.
const (
	bitmapFor = 10 * time.Second
	filterFor = 2 * time.Second
)

// share is the part of the rows that one shard counts, as binary parameters.
type share struct {
	vnodes     []byte // a bit string
	digest     []byte // of vnodes
	here, away []byte // arrays of the keys whose override names this shard, or another one
}

// shares keeps the shares of one topology.
type shares struct {
	topology                 *topology.Topology
	byShard                  map[string]*share
	bitmapUntil, filterUntil time.Time
	savesUntil               time.Time // see savesFor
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
	vnodes := make([]byte, 4+ring.Vnodes/8)
	binary.BigEndian.PutUint32(vnodes, ring.Vnodes)
	for _, vnode := range t.Owned(shard) {
		vnodes[4+vnode/8] |= 0x80 >> (vnode % 8)
	}
	var here, away []string
	for _, o := range t.Overrides {
		if o.Shard == shard {
			here = append(here, o.ShardKey)
		} else {
			away = append(away, o.ShardKey)
		}
	}
	digest := sha256.Sum256(vnodes)
	return &share{
		vnodes: vnodes, digest: digest[:], here: wire.Array(wire.OIDBytea, here), away: wire.Array(wire.OIDBytea, away),
	}
}

// check returns the cheapest condition that may pass.
func (s *shares) check(t *topology.Topology, now time.Time) shareCheck {
	switch {
	// While a table is distributed, the home shard has rows of it that no part of a move tells of.
	case now.Before(s.filterUntil) || t.ChangingTable() != nil:
		return byFilter
	case now.Before(s.bitmapUntil) || len(t.Overrides) > 0:
		return byBitmap
	}
	return byDigest
}

// failed follows a conflict of a statement that had this confinement.
func (s *shares) failed(c confinement, now time.Time) {
	if s.bitmapUntil = now.Add(bitmapFor); c.check != byDigest {
		s.filterUntil = now.Add(filterFor)
	}
}

// confinement writes the conditions of one attempt to run a statement.
type confinement struct {
	check     shareCheck
	overrides bool
}

func (x *Execution) confinement() confinement {
	return confinement{check: x.shares.check(x.topology, x.Now()), overrides: len(x.topology.Overrides) > 0}
}

// addTo returns a with a share as further parameters.
func (c confinement) addTo(a wire.Arguments, s *share) wire.Arguments {
	if c.check == byDigest {
		a.Add(wire.OIDBytea, wire.BinaryFormat, s.digest)
		return a
	}
	a.Add(wire.OIDVarbit, wire.BinaryFormat, s.vnodes)
	a.Add(wire.OIDByteaArray, wire.BinaryFormat, s.here)
	a.Add(wire.OIDByteaArray, wire.BinaryFormat, s.away)
	return a
}

// partArgumentsOn is argumentsOn for the next statement of a session.
func (s *scattered) partArgumentsOn(session Session) wire.Arguments {
	if s.confinement.check == byDigest && session.Fence(s.topology) {
		return s.confinement.addTo(s.times, &share{})
	}
	return s.argumentsOn(session)
}

// checkSQL returns the part of the condition that is the same for all rows. n is as for after.
func (c confinement) checkSQL(n int) string {
	if c.check == byDigest {
		return fmt.Sprintf("(select $%d is null or ringside.serves_digest($%[1]d))", n+1)
	}
	return fmt.Sprintf("(select ringside.serves_share($%d, $%d, $%d, %t))", n+1, n+2, n+3, c.check == byBitmap)
}

// after returns scatter.Fill.Confine for a statement that has n parameters before those of addTo.
func (c confinement) after(n int) func(key, vnode string) string {
	parameter := func(i int) string { return "$" + strconv.Itoa(n+i) }
	return func(key, vnode string) string {
		check := c.checkSQL(n)
		if c.check != byFilter {
			return check
		}
		vnodes, here, away := parameter(1), parameter(2), parameter(3)
		if vnode == "" {
			vnode = "ringside.vnode(" + key + "::pg_catalog.text)"
		}
		// The server expects "= 1" to keep few rows, and would choose its joins for that.
		filter := fmt.Sprintf("pg_catalog.get_bit(%s, %s) operator(pg_catalog.<>) 0", vnodes, vnode)
		if c.overrides {
			among := "pg_catalog.convert_to(" + key + "::pg_catalog.text, 'UTF8') operator(pg_catalog.=) any"
			filter = fmt.Sprintf("(%s (%s) or not %[1]s (%[3]s) and %s)", among, here, away, filter)
		}
		return check + " and " + filter
	}
}

var mayHideRowsStatement = wire.Own(pgcatalog.MayHideRowsSQL)

// refuseHiddenRows refuses a write that would miss rows because byFilter reads their keys.
func (s *scattered) refuseHiddenRows() error {
	if s.confinement.check != byFilter || !s.prepared.SkipsSelectPolicies {
		return nil
	}
	if hides, err := s.holdsForTable(mayHideRowsStatement, s.prepared.Target); !hides {
		return err
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Add a condition on its columns, or repeat the statement after the move.",
		"while rows move, a write on several shards must read the keys of %s, and its row security might hide rows then",
		s.prepared.Changed[0])
}

// predatesCutOver reports whether a shard has refused its share by a snapshot from before the share became its own. No
// repetition in that snapshot can pass.
func (s *scattered) predatesCutOver(err error) bool {
	conflict, ok := errors.AsType[*sqlerr.ConflictError](err)
	if !ok || conflict.Cause.Code != sqlerr.NotOwner || s.confinement.check != byFilter {
		return false
	}
	before := s.Sessions.SnapshotTopology()
	return before != nil && MayHaveGiven(conflict.Shard, s.topology, before)
}
