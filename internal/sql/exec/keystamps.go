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

// readsStamps reports whether the attempt could miss a row that changes its shard.
func (s *scattered) readsStamps() bool {
	return len(s.prepared.Changed) > 0 && len(s.sessions) > 1 && !s.gathers() && s.topology.Format() >= topology.Format3 &&
		!s.prepared.NeverWaits // a row that is being moved is locked, so such a query may pass over it
}

// savesForKeys reports whether the attempt needs a savepoint although its batch could be repeated.
func (s *scattered) savesForKeys() bool {
	return s.prepared.Rekey != nil || len(s.prepared.Changed) > 0 && s.Now().Before(s.shares.savesUntil)
}

func (s *scattered) changedTables() []byte { return wire.Array(wire.OIDBytea, s.prepared.Changed) }

func (s *scattered) askStamps(session Session) error {
	if !s.readsStamps() {
		return nil
	}
	c, err := s.open(session, Request{Statement: keyStampsStatement, Arguments: wire.BinaryArguments(s.changedTables())})
	s.stamps = append(s.stamps, c)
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
func (s *scattered) confirmStamps() error {
	if len(s.stamps) == len(s.sessions) { // the parts were fetched in portions
		for _, session := range s.sessions {
			if err := s.askStamps(session); err != nil {
				return err
			}
		}
	}
	if err := s.Sessions.Settle(s.sessions...); err != nil || stampsAgree(s.stamps) {
		return err
	}
	return errStampsDiffer
}

// followKeys completes the rows of an attempt. It returns errStampsDiffer if they may lack one.
func (s *scattered) followKeys() error {
	switch p := s.prepared; {
	case s.moves():
		return s.moveRows()
	case !s.readsStamps():
		return nil
	case !stampsAgree(s.stamps):
		return errStampsDiffer
	case p.Writes && s.fetch > 0: // a server runs all of a write before its first row
		return s.confirmStamps()
	}
	rows, count := s.rows, int64(0)
	return s.readAhead(func() (wire.Message, error) {
		row, err := rows()
		if row != nil || err != nil {
			count++
			return row, err
		}
		if s.prepared.Locking == scatter.LockInTurn && count == s.limit.rows { // any rows will do
			return nil, nil
		}
		return nil, s.confirmStamps()
	})
}

// readAhead sets the rows of the attempt, and takes the first ones now. It locks no more than the client has asked for.
func (s *scattered) readAhead(rows func() (wire.Message, error)) error {
	var ahead []byte
	ended := false
	for !ended && len(ahead) < maxReadAhead && (s.fetch == 0 || len(ahead) == 0) {
		row, err := rows()
		if err != nil {
			return err
		}
		ahead, ended = append(ahead, row...), row == nil
	}
	s.rows = func() (row wire.Message, err error) {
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
func (s *scattered) repeatsForKeys(err error) (bool, error) {
	switch {
	case errors.Is(err, errStampsDiffer):
		if s.shares.savesUntil = s.Now().Add(savesFor); s.saved == nil {
			return false, sqlerr.Conflict(s.home.Shard(), "%v", err)
		}
		s.changes.note(distinctStamps(s.stamps), s.Now())
		if err = s.undo(); err == nil {
			err = s.awaitStamps()
		}
	case leavesShard(err) && s.prepared.Rekey != nil:
		if err = s.refuseMove(); err == nil {
			s.changes.moves, err = true, s.undo()
		}
	default:
		return false, s.ofMove(err)
	}
	if err == nil && s.text == &s.statement.Scanned {
		s.Execution.kept = s.plans.find(s.statement, s.planSource())
	}
	return err == nil, err
}

// awaitStamps precedes a repetition.
func (s *scattered) awaitStamps() error {
	starved := s.Now().Sub(s.changes.began) >= starvedAfter
	if !starved && s.Now().Sub(s.changes.since) < stuckAfter {
		if s.changes.pause > 0 {
			s.Task.WaitAtMost(s.changes.pause, func() bool { return false })
		}
		return s.Task.Interrupted()
	}
	sessions, err := s.enlist(ShardsWith(s.topology, nil)...)
	if err != nil {
		return err
	}
	s.saved, s.changes.readings = sessions, nil
	for _, session := range sessions {
		session.Post(savepointStatement, wire.NoArguments)
	}
	switch held, err := s.holdStamps(sessions, nil); {
	case err != nil:
		return err
	case !stampsAgree(held):
		if err := s.renewStamps(); err != nil {
			return err
		}
	case !starved:
		return s.undo() // which releases the lock
	}
	for _, session := range sessions {
		session.Post(releaseStatement, wire.NoArguments)
	}
	return nil
}

// renewStamps gives the tables a new stamp on all shards that have rows.
func (s *scattered) renewStamps() error {
	sessions, err := s.Sessions.Enlist(bind.Writes, ShardsWith(s.topology, nil)...)
	if err == nil {
		_, err = s.holdStamps(sessions, wire.Int8(rand.Int64()))
	}
	return err
}

// holdStamps takes the first shard's lock before the others, so that two transactions do not deadlock for them.
func (s *scattered) holdStamps(sessions []Session, stamp []byte) (held []*Cursor, _ error) {
	var a wire.Arguments
	a.Add(wire.OIDByteaArray, wire.BinaryFormat, s.changedTables())
	a.Add(wire.OIDInt8, wire.BinaryFormat, stamp)
	r := Request{Statement: holdStampsStatement, Arguments: a.Encode(nil)}
	for _, group := range [][]Session{sessions[:1], sessions[1:]} {
		for _, session := range group {
			c, err := s.open(session, r)
			if err != nil {
				return nil, err
			}
			held = append(held, c)
		}
		if err := s.Sessions.Settle(group...); err != nil {
			return nil, err
		}
	}
	return held, nil
}
