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

// recheckAfter is how long a check covers the statement behind it. It is well below the time for which a move
// leaves the rows on their former owner.
const recheckAfter = time.Second

var (
	servesKeyStatement   = wire.Own(origin.ServesKeySQL)
	servesKeysStatement  = wire.Own(origin.ServesKeysSQL)
	servesAllStatement   = wire.Own(origin.ServesAllSQL)
	servedSinceStatement = wire.Own(origin.ServedSinceSQL)
	servesEpochStatement = wire.Own(origin.ServesEpochSQL)
	guardNowStatement    = wire.Own(origin.GuardNowSQL)
	guardPassesStatement = wire.Own(origin.GuardPassesSQL)
)

// Check puts a statement's ownership check ahead of it. If the check fails, the server skips the statement, which would
// find an old row or none. The guard cannot do that: it sees only rows that are changed.
func (s *Session) Check(p exec.Placement) { s.check(p) }

// check is Check, and reports whether the fence of package rest stands for the check.
func (s *Session) check(p exec.Placement) (fenced bool) {
	m, t := s.m, s.m.topology()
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

func (b *Batch) noteCheck() {
	if b.checked.IsZero() {
		b.checked = b.c.m.now()
	}
}

// Claim notes that the transaction relies on the shard to own a key.
func (s *Session) Claim(key bind.Key) {
	s.rest.Decline()
	if !s.claims.Many {
		s.claims.Add([]bind.Key{key})
	}
}

// ClaimUnknown notes that the transaction relies on the shard to own keys that nothing tells.
func (s *Session) ClaimUnknown() {
	s.rest.Decline()
	s.claims.Many = true
}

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

// keysArguments returns those of servesKeysStatement.
func keysArguments(keys []bind.Key) []byte {
	vnodes := make([][]byte, len(keys))
	texts := make([][]byte, len(keys))
	for i, key := range keys {
		vnodes[i], texts[i] = wire.Int4(uint32(key.Vnode)), key.Text
	}
	return wire.BinaryArguments(wire.Array(wire.OIDInt4, vnodes), wire.Array(wire.OIDBytea, texts))
}

// sendRecheck checks all claims of the transaction again.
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

// recheck settles a session, and checks again if its statements have taken long:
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
	checked := tx.c.batch.checked
	tx.c.batch.checked = time.Time{}
	return s.checkSince(servedSinceStatement, checked)
}

func (tx *Transaction) checkIsOld() bool {
	checked := tx.c.batch.checked
	return !checked.IsZero() && tx.m.now().Sub(checked) > recheckAfter
}

// checkSince checks the transaction's claims again, and then has st check the milliseconds that have passed since then.
func (s *Session) checkSince(st *wire.Statement, then time.Time) error {
	age := s.m.now().Sub(then) + recheckAfter // with a margin for the way there
	s.sendRecheck()
	s.Run(st, wire.BinaryArguments(wire.Int8(age.Milliseconds())), backend.Verify)
	return s.Settle()
}

// confirmChanges returns a conflict if rows that the transaction has changed or locked have left their shard. It
// follows the placing of each statement, since the guard waits for COMMIT:
//
//  1. The transaction updates a row on s1.
//  2. The row moves to s2, which gets its committed version.
//  3. The transaction reads the row on s2, and misses its own change.
//
// The claims do not name every changed row, so a shard that may have given rows away is asked.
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

// lostClaims reports whether the transaction has changed or locked rows in be, and t takes claims from its shard.
func (s *Session) lostClaims(t *topology.Topology) bool {
	return s.effects.Has(bind.Writes|bind.Locks) && s.claims.Lost(t, s.Shard())
}

func rowsMoved(s *Session) error {
	return sqlerr.Conflict(s.Shard(), "rows of the transaction have moved")
}

// AbandonIfMoved rolls back an idle transaction whose rows have left their shard. It could not commit, and its row
// locks would keep the mover from deleting those rows. It also notices that a session of the transaction has ended.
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
		return // its sessions may run no statement before ROLLBACK TO
	}
	if err := tx.confirmChanges(); err != nil {
		tx.abandon(err)
	}
}
