package exec

import (
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// This file runs an UPDATE that gives rows a key of another shard. Most statements that assign the key leave it as it
// is, so the first attempt is an ordinary write, which fails at a row that would leave its shard. The next attempt
// follows scatter.Rekey: it locks the rows and computes their new values, deletes those that leave, updates those that
// stay, and inserts the others on their new shards.

const (
	mustMove = "the statement changes the shard key of a row, which would have to move to another shard"
	moveCure = "Insert the new row and delete the old one, in one transaction."

	oidTID, oidTIDArray, oidOIDArray = 27, 1010, 1028
)

// leavesShard reports whether an error is that of ringside.staying_key.
func leavesShard(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == sqlerr.NotSupported && pg.ConstraintName == "ringside_staying_key"
}

// moves reports whether the attempt follows the plan's Rekey.
func (f *keyFollower) moves() bool {
	return f.changes.moves && f.prepared != nil && f.prepared.Rekey != nil && f.prepared.Rekey.Obstacle == ""
}

// refuseMove returns nil if the statement can move rows.
func (f *keyFollower) refuseMove() error {
	switch obstacle := f.prepared.Rekey.Obstacle; {
	case f.topology.Format() < topology.Format3: // sidecars of the releases do not read the stamps
		return sqlerr.Refuse(sqlerr.NotSupported, "Run ringside cluster upgrade. "+moveCure,
			"%s, and the cluster's format does not allow that", mustMove)
	case obstacle != "":
		return sqlerr.Refuse(sqlerr.NotSupported, "Change the key in a statement of its own.", "%s, and %s", mustMove, obstacle)
	}
	return nil
}

// ofMove restates an error that an UPDATE on one server would not have had.
func (f *keyFollower) ofMove(err error) error {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	switch {
	case !f.moves():
	case errors.Is(err, errTooManyRows):
		return sqlerr.Refuse(sqlerr.NotSupported, "Change fewer rows at a time.",
			"an UPDATE that moves rows to other shards cannot change more than %d MiB of rows", maxGathered>>20)
	case pg != nil && pg.Code == sqlerr.NoPrivilege:
		return sqlerr.Refuse(sqlerr.NotSupported,
			"Grant the role SELECT, INSERT and DELETE on the table, and SELECT on the tables that refer to it.",
			"%s, and the role may not move it: %s", mustMove, pg.Message)
	case pg != nil && pg.Code == "23505" && f.confinement.check == byFilter:
		// The shard may have a copy of the old row, which a move is bringing or has left behind.
		return sqlerr.Conflict(f.home.Shard(), "a row with a new shard key conflicts while rows are being moved: %s", pg.Message)
	}
	return err
}

// newRows are rows of scatter.Rekey.Select.
type newRows struct {
	leaves, places, packed [][]byte
	keys                   []bind.Key
}

func (r *newRows) add(values [][]byte) {
	r.leaves, r.places, r.packed = append(r.leaves, values[0]), append(r.places, values[1]), append(r.packed, values[3])
}

// addPlaces adds the rows' places to a, and returns the names of the two parameters.
func (r *newRows) addPlaces(a *wire.Arguments) (leaves, places string) {
	return a.Add(oidOIDArray, wire.BinaryFormat, wire.Array(wire.OIDOID, r.leaves)),
		a.Add(oidTIDArray, wire.BinaryFormat, wire.Array(oidTID, r.places))
}

// shardChanges is what an UPDATE does on one shard.
type shardChanges struct{ leave, stay, arrive newRows }

// rowMover stores the rows that the parts of an attempt have locked.
type rowMover struct {
	*keyFollower
	*scatter.Rekey
	byShard []shardChanges // by the index of the session
}

// moveRows sets the columns and the rows of the result.
func (f *keyFollower) moveRows() error {
	m := rowMover{keyFollower: f, Rekey: f.prepared.Rekey, byShard: make([]shardChanges, len(f.sessions))}
	for _, step := range []func() error{m.sortRows, m.removeRows, m.storeRows} {
		if err := step(); err != nil {
			return err
		}
	}
	f.columns, f.rows = f.parts[0].columns, f.anyRow(f.parts)
	return nil
}

// sortRows fills byShard.
func (m rowMover) sortRows() error {
	size := 0
	for from, c := range m.parts {
		rows, err := m.allRows(func() (wire.Message, error) { return m.next(c) })
		if err != nil {
			return err
		}
		seen := map[string]bool{} // a row that joins several others is updated once
		for _, row := range rows {
			if size += len(row); size > maxGathered {
				return errTooManyRows
			}
			values := row.Values(nil)
			if place := string(values[0]) + string(values[1]); !seen[place] {
				seen[place] = true
				if err := m.sortRow(from, values); err != nil {
					return err
				}
			}
		}
	}
	if !m.readsStamps() {
		return nil
	}
	return m.confirmStamps()
}

func (m rowMover) sortRow(from int, values [][]byte) error {
	key, to := bind.KeyOf(values[2]), from
	if values[2] != nil { // the row's own shard has the error for NULL
		owner := OwnerOf(m.topology, key)
		to = slices.IndexFunc(m.sessions, func(s Session) bool { return s.Shard() == owner })
	}
	switch {
	case to < 0:
		return sqlerr.Refuse(sqlerr.NotSupported, moveCure, "%s, but is confined to the shards of given keys", mustMove)
	case to == from:
		m.byShard[from].stay.add(values)
	default:
		arrive := &m.byShard[to].arrive
		m.byShard[from].leave.add(values)
		arrive.add(values)
		arrive.keys = append(arrive.keys, key)
	}
	return nil
}

// removeRows comes first, so that a refusal precedes any other error, and no new row conflicts with an old one.
func (m rowMover) removeRows() error {
	var sources []Session
	for i, session := range m.sessions {
		leave := &m.byShard[i].leave
		if len(leave.places) == 0 {
			continue
		}
		var a wire.Arguments
		leaves, places := leave.addPlaces(&a)
		table := a.Add(wire.OIDBytea, wire.BinaryFormat, []byte(m.Table))
		sql := fmt.Sprintf("select ringside.remove_rows(pg_catalog.convert_from(%s, 'UTF8')::pg_catalog.regclass, %s, %s)",
			table, leaves, places)
		if _, err := m.open(session, request(sql, a, nil)); err != nil {
			return err
		}
		sources = append(sources, session)
	}
	if err := m.Sessions.Settle(sources...); err != nil || len(sources) == 0 {
		return err
	}
	return m.renewStamps()
}

// storeRows replaces the attempt's parts by the statements that have the client's answer.
func (m rowMover) storeRows() error {
	m.parts = nil
	for i, session := range m.sessions {
		changes := &m.byShard[i]
		// The first part gives the answer its columns and its verb.
		if len(changes.stay.places) > 0 || i == 0 {
			if err := m.store(session, m.Update, &changes.stay); err != nil {
				return err
			}
		}
		if len(changes.arrive.places) > 0 {
			session.Check(Placement{Check: CheckKeys, Keys: changes.arrive.keys})
			if err := m.store(session, m.Insert, &changes.arrive); err != nil {
				return err
			}
		}
	}
	for _, session := range m.withHome() {
		m.submitPart(session, m.text == &m.statement.Scanned)
	}
	return m.Sessions.Settle(m.sessions...)
}

func (m rowMover) store(session Session, statement scatter.Template, rows *newRows) error {
	a, fill := m.argumentsOn(session), m.fill
	leaves, places := rows.addPlaces(&a)
	// OFFSET keeps the server from unpacking a row once for each column.
	fill.Parts = []string{fmt.Sprintf("select u.leaf, u.at, ringside.unpack_row(null::%s, u.packed) from rows from "+
		"(pg_catalog.unnest(%s), pg_catalog.unnest(%s), pg_catalog.unnest(%s)) u (leaf, at, packed) offset 0",
		m.Table, leaves, places, a.Add(wire.OIDByteaArray, wire.BinaryFormat, wire.Array(wire.OIDBytea, rows.packed)))}
	c, err := m.open(session, request(m.commented(string(statement.Append(nil, &fill))), a, m.query.formats))
	m.parts = append(m.parts, c)
	return err
}
