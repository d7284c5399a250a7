package txn

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

// recheckAfter is how long an ownership check covers the statement behind it. It is well below the time for which a
// move leaves the rows on their former owner.
const recheckAfter = time.Second

var (
	// servesKeyStatement fails unless the shard owns the shard key $2, whose vnode is $1.
	servesKeyStatement = wire.Own(origin.ServesKeySQL)
	// servesKeysStatement fails unless the shard owns all shard keys in the array $2, whose vnodes are in the array $1.
	servesKeysStatement = wire.Own(origin.ServesKeysSQL)
	// servesAllStatement fails unless the shard owns every shard key.
	servesAllStatement = wire.Own(origin.ServesAllSQL)
	// servedSinceStatement fails if rows may have moved away and back within the last $1 milliseconds.
	servedSinceStatement = wire.Own(origin.ServedSinceSQL)
	// servesEpochStatement fails if the shard knows a later epoch than $1.
	servesEpochStatement = wire.Own(origin.ServesEpochSQL)
	// guardNowStatement fires the transaction's deferred guard triggers at once. It precedes DDL, which a server
	// refuses while trigger events are pending.
	guardNowStatement = wire.Own(origin.GuardNowSQL)
	// guardPassesStatement returns whether the deferred guard triggers would pass, and leaves the transaction as it is.
	guardPassesStatement = wire.Own(origin.GuardPassesSQL)
)

// Check sends, ahead of a statement that runs where p says, the check that the shard owns the statement's keys, unless
// a lock keeps rows from leaving the shard. It also records that the transaction relies on those keys. If the check
// fails, the server skips the statement, which would find an old row or none. The trigger that refuses rows of other
// shards cannot do that, since it sees only rows that are changed.
func (s *Session) Check(p exec.Placement) { s.check(p) }

// check sends the check that the session's shard owns the keys in p, records that the transaction relies on those keys,
// and counts the statement in the statistics of load. Where it can, it takes a lock that keeps all rows from leaving
// the shard (package rest) in place of the check, and fenced is then true. For unsharded tables it checks only that the
// sidecar's topology is current, and only if the shard has not confirmed that within ViewTTL.
func (s *Session) check(p exec.Placement) (fenced bool) {
	m := s.m
	t := m.topology()
	m.countLoad(p)
	switch p.Check {
	case exec.CheckNothing:
		return false
	case exec.CheckHome:
		// Sharding a table waits until every confirmation of an earlier view has expired.
		if _, asked := m.deps.Shards.Confirmation(s.Shard()).View(); m.now().Sub(asked) > m.cfg.ViewTTL {
			s.Run(servesEpochStatement, wire.BinaryArguments(wire.Int8(int64(t.Epoch))), backend.Verify)
		}
		return false
	case exec.CheckAll:
		s.claims.All = true
		fenced = fencesAll(t) && s.Shard() == t.Home() && s.Fence(t)
		if !fenced {
			s.rest.Decline()
			s.Run(servesAllStatement, wire.NoArguments, backend.Verify)
		}
	case exec.CheckKeys:
		s.claims.Add(p.Keys)
		// The keys may have been placed by an older topology, or by a shard that has refused them.
		fenced = exec.OwnsAll(t, s.Shard(), p.Keys) && s.Fence(t)
		if !fenced {
			s.rest.Decline()
			s.checkKeys(p.Keys)
		}
	}
	s.client.batch.noteCheck()
	return fenced
}

// noteCheck records that the batch has just sent the check that a shard owns a statement's rows, or relied on the lock
// that replaces it. Only the time of the oldest check is kept, so that it can be repeated if the statement takes long.
func (b *Batch) noteCheck() {
	if b.oldestCheckSent.IsZero() {
		b.oldestCheckSent = b.c.m.now()
	}
}

// Claim records that the transaction relies on the session's shard to own key, so that this is checked again before the
// commit. The session then no longer takes the lock that keeps rows from leaving the shard, unless it has it already.
func (s *Session) Claim(key bind.Key) {
	s.rest.Decline()
	if !s.claims.Many {
		s.claims.Add([]bind.Key{key})
	}
}

// ClaimUnknown records that the transaction relies on the session's shard to own keys that the sidecar cannot name. Any
// move of rows away from the shard then fails the transaction. The session no longer takes the lock that prevents such
// moves, unless it has it already.
func (s *Session) ClaimUnknown() {
	s.rest.Decline()
	s.claims.Many = true
}

// checkKeys sends a statement that fails unless the shard owns all of keys. It does not wait.
func (s *Session) checkKeys(keys []bind.Key) {
	if len(keys) == 1 {
		vnode := [4]byte{2: byte(keys[0].Vnode >> 8), 3: byte(keys[0].Vnode)}
		scratch := &s.client.batch.router.scratch
		*scratch = wire.AppendBinaryArguments((*scratch)[:0], vnode[:], keys[0].Text)
		s.Run(servesKeyStatement, *scratch, backend.Verify)
		return
	}
	s.Run(servesKeysStatement, keysArguments(keys), backend.Verify)
}

// keysArguments encodes keys as the two array parameters of servesKeysStatement.
func keysArguments(keys []bind.Key) []byte {
	vnodes := make([][]byte, len(keys))
	texts := make([][]byte, len(keys))
	for i, key := range keys {
		vnodes[i] = wire.Int4(uint32(key.Vnode))
		texts[i] = key.Text
	}
	return wire.BinaryArguments(wire.Array(wire.OIDInt4, vnodes), wire.Array(wire.OIDBytea, texts))
}

// sendRecheck sends the checks that the shard still owns all keys that the transaction relies on there. It does not
// wait, and sends nothing if the session holds the lock that keeps all rows from leaving the shard (package rest). If
// the keys are too many or unknown, it fails the session when the topology shows that rows may have left the shard.
func (s *Session) sendRecheck() {
	claims := &s.claims
	if claims.Many && claims.Lost(s.m.topology(), s.Shard()) {
		s.Fail(sqlerr.Conflict(s.Shard(), "rows have left the shard during the transaction"))
	}
	if s.holdsFence() {
		return
	}
	if claims.All {
		s.Run(servesAllStatement, wire.NoArguments, backend.Verify)
	}
	if len(claims.Keys) > 0 {
		s.checkKeys(claims.Keys)
	}
}

// recheck waits for the outstanding answers of s, and checks again that its shard owns the transaction's keys if the
// batch's check is older than recheckAfter. Without that:
//
//  1. The check passes. The statement waits for a lock.
//  2. The key moves, and the mover deletes its rows here.
//  3. The statement takes its snapshot, and finds no row.
func (tx *Transaction) recheck(s *Session) error {
	if err := s.Settle(); err != nil {
		return err
	}
	if !tx.checkIsOld() {
		return nil
	}
	checked := tx.c.batch.oldestCheckSent
	tx.c.batch.oldestCheckSent = time.Time{}
	return s.checkSince(servedSinceStatement, checked)
}

// checkIsOld reports whether the batch must check again that a shard owns a statement's rows. That is so if its oldest
// such check was sent more than recheckAfter ago, since the rows may have moved meanwhile.
func (tx *Transaction) checkIsOld() bool {
	checked := tx.c.batch.oldestCheckSent
	return !checked.IsZero() && tx.m.now().Sub(checked) > recheckAfter
}

// checkSince checks again that the shard owns the keys on which the transaction relies, runs st, and waits for both.
// The parameter of st is the number of milliseconds since the time then, plus a margin. st must be a statement that
// fails if rows have moved within that period.
func (s *Session) checkSince(st *wire.Statement, then time.Time) error {
	// The margin covers the time until the shard runs the statement.
	age := s.m.now().Sub(then) + recheckAfter
	s.sendRecheck()
	s.Run(st, wire.BinaryArguments(wire.Int8(age.Milliseconds())), backend.Verify)
	return s.Settle()
}

// confirmChanges returns a retryable error if rows that the transaction has changed or locked have left their shard.
// Call it after placing each statement, since the trigger that refuses rows of other shards fires only at COMMIT.
// Without that:
//
//  1. The transaction updates a row on s1.
//  2. The row moves to s2, which gets its committed version.
//  3. The transaction reads the row on s2, and misses its own change.
//
// The claims do not name every changed row, so confirmChanges also asks each shard on which the open block has written,
// if that shard may have given rows away.
func (tx *Transaction) confirmChanges() error {
	t := tx.m.topology()
	if tx.confirmed == t || tx.current == nil {
		tx.confirmed = t
		return nil
	}
	before := cmp.Or(tx.confirmed, tx.current.claims.Since)
	for _, s := range tx.sessions() {
		moved := s.lostClaims(t)
		// Sharding a table takes rows from the home shard, which keeps its vnodes.
		if !moved && s.effects.Has(bind.Writes) && tx.open() &&
			(exec.MayHaveGiven(s.Shard(), before, t) || !slices.Equal(before.Tables(), t.Tables())) {
			passes, err := s.Fetch(guardPassesStatement)
			if err != nil {
				return err
			}
			moved = passes[0][0][0] == 0
		}
		if moved {
			return rowsMoved(s)
		}
		s.claims.Follow(t)
	}
	tx.confirmed = t
	return nil
}

// lostClaims reports whether the transaction may have changed or locked rows in s, and topology t may have given some
// of the keys that it relies on there to another shard, or rows to a shard that lacks a table lock which it needs.
func (s *Session) lostClaims(t *topology.Topology) bool {
	return s.effects.Has(bind.Writes|bind.Locks) && s.claims.Lost(t, s.Shard())
}

// rowsMoved returns the conflict of a transaction whose rows have left the shard of s.
func rowsMoved(s *Session) error {
	return sqlerr.Conflict(s.Shard(), "rows of the transaction have moved")
}

// AbandonIfMoved rolls back an idle transaction whose rows have left their shard, or that has lost a session. The
// client gets the error at its next statement. Such a transaction could not commit, and its row locks would keep the
// move from deleting the old copies of the rows.
func (tx *Transaction) AbandonIfMoved() {
	if tx.current == nil {
		return
	}
	for _, s := range tx.sessions() {
		switch {
		case s.Lost() != nil:
			tx.abandon(s.Lost())
			return
		case s.lostClaims(tx.m.topology()):
			tx.abandon(rowsMoved(s))
			return
		}
	}
	if tx.failed {
		// The sessions of a failed transaction can run no statement before ROLLBACK TO.
		return
	}
	if err := tx.confirmChanges(); err != nil {
		tx.abandon(err)
	}
}
