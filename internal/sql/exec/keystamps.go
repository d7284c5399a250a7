package exec

import (
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// This file keeps a scattered statement that changes or locks rows from missing one that rekey.go takes to another
// shard. One server would follow the row to its new version. Here:
//
//  1. T deletes the row on s1, and inserts it on s2.
//  2. An UPDATE does not see the row on s2, and waits for it on s1.
//  3. T commits. The UPDATE finds the row deleted, and changes nothing.
//
// So T gives the table one new stamp on all shards. The UPDATE reads the stamp before and after its part on each shard,
// in the same round trip. If all readings are equal, each such transaction has committed either on all these shards
// before their parts, or on none until their parts had ended. Otherwise the UPDATE is undone and repeated.
//
// It takes no lock for this, since T could then wait for an UPDATE that waits for T's row. There are two exceptions:
//
//   - The readings stay as they are for stuckAfter. Then T is prepared and has lost its sidecar, or a shard is new or
//     restored. The statement waits for T's lock, and aligns the stamps if they still differ.
//   - It has been repeated for starvedAfter. Then it keeps that lock, so that no further rows move.

const (
	stuckAfter   = 500 * time.Millisecond
	starvedAfter = 30 * time.Second
	// savesFor is how long after a repetition statements set a savepoint, so that the next one needs no new batch.
	savesFor = 10 * time.Second
	// maxReadAhead is how many bytes of rows are withheld from the client, so that the statement can still be repeated.
	maxReadAhead = 1 << 20
)

var (
	keyStampsStatement  = wire.Own("select ringside.key_stamps($1)")
	holdStampsStatement = wire.Own("select ringside.hold_key_stamps($1, $2)")

	errStampsDiffer = errors.New("a concurrent UPDATE has moved rows to another shard")
)

// keyChanges is what the attempts of one statement know of changed shard keys.
type keyChanges struct {
	began time.Time
	moves bool // the statement's own rows change their shard

	readings []string // the distinct ones of the last attempt
	since    time.Time
	pause    time.Duration
}

// note takes the readings of an attempt that has failed for them.
func (k *keyChanges) note(readings []string, now time.Time) {
	if !slices.Equal(readings, k.readings) {
		k.readings, k.since, k.pause = readings, now, 0
	} else {
		k.pause = min(2*k.pause+time.Millisecond, stuckAfter/4)
	}
}

// keyFollower is the part of an attempt that moves rows whose key it changes, and misses none that others move.
type keyFollower struct {
	*scattered
	changes *keyChanges
	stamps  []*Cursor // the readings
}

// readsStamps reports whether the attempt could miss a row that changes its shard.
func (f *keyFollower) readsStamps() bool {
	return len(f.prepared.Changed) > 0 && len(f.sessions) > 1 && !f.gathers() && f.topology.Format() >= topology.Format3 &&
		!f.prepared.NeverWaits // a row that is being moved is locked, so such a query may pass over it
}

// savesForKeys reports whether the attempt needs a savepoint although its batch could be repeated.
func (f *keyFollower) savesForKeys() bool {
	return f.prepared.Rekey != nil || len(f.prepared.Changed) > 0 && f.Now().Before(f.shares.savesUntil)
}

func (f *keyFollower) changedTables() []byte { return wire.Array(wire.OIDBytea, f.prepared.Changed) }

func (f *keyFollower) askStamps(session Session) error {
	if !f.readsStamps() {
		return nil
	}
	c, err := f.open(session, Request{Statement: keyStampsStatement, Arguments: wire.BinaryArguments(f.changedTables())})
	f.stamps = append(f.stamps, c)
	return err
}

// distinctStamps returns the readings that have arrived, sorted.
func distinctStamps(readings []*Cursor) (distinct []string) {
	for _, c := range readings {
		for row := range c.unread {
			distinct = append(distinct, string(row))
		}
	}
	slices.Sort(distinct)
	return slices.Compact(distinct)
}

func stampsAgree(readings []*Cursor) bool { return len(distinctStamps(readings)) < 2 }

// confirmStamps follows the last row that the parts change or lock.
func (f *keyFollower) confirmStamps() error {
	if len(f.stamps) == len(f.sessions) { // the parts were fetched in portions
		for _, session := range f.sessions {
			if err := f.askStamps(session); err != nil {
				return err
			}
		}
	}
	if err := f.Sessions.Settle(f.sessions...); err != nil || stampsAgree(f.stamps) {
		return err
	}
	return errStampsDiffer
}

// followKeys completes the rows of an attempt. It returns errStampsDiffer if they may lack one.
func (f *keyFollower) followKeys() error {
	switch p := f.prepared; {
	case f.moves():
		return f.moveRows()
	case !f.readsStamps():
		return nil
	case !stampsAgree(f.stamps):
		return errStampsDiffer
	case p.Writes && f.fetch > 0: // a server runs all of a write before its first row
		return f.confirmStamps()
	}
	rows, count := f.rows, int64(0)
	return f.readAhead(func() (wire.Message, error) {
		row, err := rows()
		if row != nil || err != nil {
			count++
			return row, err
		}
		if f.prepared.Locking == scatter.LockInTurn && count == f.limit.rows { // any rows will do
			return nil, nil
		}
		return nil, f.confirmStamps()
	})
}

// readAhead sets the rows of the attempt, and takes the first ones now. It locks no more than the client has asked for.
func (f *keyFollower) readAhead(rows func() (wire.Message, error)) error {
	var ahead []byte
	ended := false
	for !ended && len(ahead) < maxReadAhead && (f.fetch == 0 || len(ahead) == 0) {
		row, err := rows()
		if err != nil {
			return err
		}
		ahead, ended = append(ahead, row...), row == nil
	}
	f.rows = func() (row wire.Message, err error) {
		if len(ahead) > 0 {
			size := wire.Size(ahead)
			row, ahead = ahead[:size], ahead[size:]
		} else if !ended {
			row, err = rows()
		}
		if errors.Is(err, errStampsDiffer) {
			err = sqlerr.Refuse(sqlerr.Serialization, "Repeat the transaction.", "could not serialize access: %v", err)
		}
		return row, err
	}
	return nil
}

// repeatsForKeys takes the outcome of an attempt. It reports true if it has undone the attempt, which is to be repeated
// because of a changed shard key. Otherwise it returns the error that stands.
func (f *keyFollower) repeatsForKeys(err error) (bool, error) {
	switch {
	case errors.Is(err, errStampsDiffer):
		if f.shares.savesUntil = f.Now().Add(savesFor); f.saved == nil {
			return false, sqlerr.Conflict(f.home.Shard(), "%v", err)
		}
		f.changes.note(distinctStamps(f.stamps), f.Now())
		if err = f.undo(); err == nil {
			err = f.awaitStamps()
		}
	case leavesShard(err) && f.prepared.Rekey != nil:
		if err = f.refuseMove(); err == nil {
			f.changes.moves, err = true, f.undo()
		}
	default:
		return false, f.ofMove(err)
	}
	if err == nil && f.text == &f.statement.Scanned {
		f.Execution.kept = f.plans.find(f.statement, f.planSource())
	}
	return err == nil, err
}

// awaitStamps precedes a repetition.
func (f *keyFollower) awaitStamps() error {
	starved := f.Now().Sub(f.changes.began) >= starvedAfter
	if !starved && f.Now().Sub(f.changes.since) < stuckAfter {
		if f.changes.pause > 0 {
			f.Task.WaitAtMost(f.changes.pause, func() bool { return false })
		}
		return f.Task.Interrupted()
	}
	sessions, err := f.enlist(ShardsWith(f.topology, nil)...)
	if err != nil {
		return err
	}
	f.saved, f.changes.readings = save(sessions), nil
	switch held, err := f.holdStamps(sessions, nil); {
	case err != nil:
		return err
	case !stampsAgree(held):
		if err := f.renewStamps(); err != nil {
			return err
		}
	case !starved:
		return f.undo() // which releases the lock
	}
	f.saved.release()
	return nil
}

// renewStamps gives the tables a new stamp on all shards that have rows.
func (f *keyFollower) renewStamps() error {
	sessions, err := f.Sessions.Enlist(bind.Writes, ShardsWith(f.topology, nil)...)
	if err == nil {
		_, err = f.holdStamps(sessions, wire.Int8(rand.Int64()))
	}
	return err
}

// holdStamps takes the first shard's lock before the others, so that two transactions do not deadlock for them.
func (f *keyFollower) holdStamps(sessions []Session, stamp []byte) (held []*Cursor, _ error) {
	var a wire.Arguments
	a.Add(wire.OIDByteaArray, wire.BinaryFormat, f.changedTables())
	a.Add(wire.OIDInt8, wire.BinaryFormat, stamp)
	r := Request{Statement: holdStampsStatement, Arguments: a.Encode(nil)}
	for _, group := range [][]Session{sessions[:1], sessions[1:]} {
		for _, session := range group {
			c, err := f.open(session, r)
			if err != nil {
				return nil, err
			}
			held = append(held, c)
		}
		if err := f.Sessions.Settle(group...); err != nil {
			return nil, err
		}
	}
	return held, nil
}
