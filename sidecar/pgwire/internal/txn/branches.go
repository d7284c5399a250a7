package txn

import (
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file gives a transaction its sessions, and keeps them alike.

// Attach makes the transaction's next statement run on a shard.
func (tx *Transaction) Attach(shard string) (*Session, error) {
	if err := tx.snapshot.admit(shard, tx.m.topology()); err != nil {
		return nil, err
	}
	var err error
	switch s := tx.current; {
	case s == nil:
	case s.Shard() == shard:
		s.use()
		return s, nil
	case tx.pinned:
		return tx.switchTo(shard)
	case tx.snapshot.fixed:
		if err = tx.recheck(s); err == nil {
			tx.current = nil
			tx.snapshot.unused = append(tx.snapshot.unused, s)
		}
	default:
		under := tx.snapshot.under
		missing := tx.snapshot.missing
		err = tx.restart()
		tx.snapshot.under = under
		tx.snapshot.missing = missing
	}
	if err == nil {
		tx.current, err = tx.newSession(shard)
	}
	return tx.current, err
}

// restart takes its session from a transaction that is not pinned.
func (tx *Transaction) restart() error {
	if err := tx.recheck(tx.current); err != nil {
		return err
	}
	if err := tx.invalidateUnwrapped(); err != nil {
		return err
	}
	tx.rollback()
	tx.detach()
	return nil
}

// newSession returns a session that has been sent the whole prelude, on a shard where the transaction has none.
func (tx *Transaction) newSession(shard string) (*Session, error) {
	if s := tx.snapshot.use(shard); s != nil {
		s.claims.Reset(tx.m.topology())
		tx.prelude.replay(s)
		return s, nil
	}
	s, err := tx.acquire(shard)
	if err != nil {
		return nil, err
	}
	tx.join(s)
	return s, nil
}

// AttachAnywhere returns the transaction's session, or one on the shard that statements go to by default.
func (tx *Transaction) AttachAnywhere() (*Session, error) {
	if tx.current != nil {
		return tx.Attach(tx.current.Shard())
	}
	if unused := tx.snapshot.unused; len(unused) > 0 {
		tx.standsIn = unused[0].Shard() != tx.m.topology().Home()
		return tx.Attach(unused[0].Shard())
	}
	return tx.attachFor(plan.Anywhere)
}

// attachFor is Attach for a statement that names no table.
func (tx *Transaction) attachFor(target plan.Target) (*Session, error) {
	t := tx.m.topology()
	p, err := exec.Place(t, &plan.Route{Target: target}, exec.Override{}, tx.standingOverride())
	if err != nil {
		return nil, err
	}
	if p.Shard == "" {
		return tx.attachDefault()
	}
	return tx.Attach(p.Shard)
}

// Other returns the transaction's session on a shard, unless it has none or that is the current one.
func (tx *Transaction) Other(shard string) *Session { return onShard(tx.others, shard) }

func (tx *Transaction) standingOverride() exec.Override {
	if tx.override.Shard != "" || tx.override.Key != nil {
		return tx.override
	}
	return exec.Override{Shard: tx.c.Shard}
}

// acquire takes a session for the transaction. It does not wait for a reset if the batch can be repeated after one that
// fails.
func (tx *Transaction) acquire(shard string) (*Session, error) {
	c := tx.c
	pipelined := c.batch.mayFail() && !c.batch.resetFailed
	return c.acquireForTransaction(shard, request{pipelined: pipelined, shared: tx.mayFillCache()})
}

// mayFail reports whether the batch would be repeated if a statement of the sidecar's failed. COPY and DDL send a
// session more behind a Sync, which the server would not skip.
func (b *Batch) mayFail() bool { return b.Repeatable() && !b.c.tx.effects.Has(bind.CopyIn|bind.Alters) }

// acquireForTransaction is acquireWith for a session that has the client's settings and channels.
func (c *Client) acquireForTransaction(shard string, how request) (*Session, error) {
	if err := c.awaitQuiescence(); err != nil {
		return nil, err
	}
	if err := c.refuseWithoutUnnamed(shard); err != nil {
		return nil, err
	}
	how.pipelined = how.pipelined && !c.listening.Needs(shard)
	s, err := c.acquireWith(shard, c.settings, how)
	if err == nil && c.listening.Needs(shard) && !c.takeOverChannels(s) {
		return nil, sqlerr.ErrGone
	}
	return s, err
}

// join begins the transaction in a session.
func (tx *Transaction) join(s *Session) {
	s.branch = branch{claims: s.claims}
	s.claims.Reset(tx.m.topology())
	if tx.wrapped {
		s.Post(beginStatement, wire.NoArguments)
	}
	tx.prelude.replay(s)
}

// switchTo makes the session on a shard the current one of a pinned transaction.
func (tx *Transaction) switchTo(shard string) (*Session, error) {
	tx.wrap() // or Sync would commit
	if err := tx.leaveCurrent(); err != nil {
		return nil, err
	}
	s, err := tx.include(shard)
	if err != nil {
		return nil, err
	}
	tx.others[slices.Index(tx.others, s)], tx.current = tx.current, s
	return s, nil
}

// leaveCurrent waits for all that the current session owes, before another one answers the client.
func (tx *Transaction) leaveCurrent() error {
	if err := tx.recheck(tx.current); err != nil {
		return err
	}
	tx.c.batch.checked = time.Time{}
	tx.visibility.awaited = nil
	return tx.carrySettings()
}

// include returns the transaction's session on a shard, and sends it the steps that it lacks.
func (tx *Transaction) include(shard string) (*Session, error) {
	if err := tx.snapshot.admit(shard, tx.m.topology()); err != nil {
		return nil, err
	}
	if tx.current.Shard() == shard {
		tx.current.use()
		return tx.current, nil
	}
	if tx.prelude.overflowed {
		return nil, errPreludeOverflow
	}
	if s := tx.Other(shard); s != nil {
		if tx.wrapped && s.isIdle() && !s.Busy() { // it joined for a statement that cannot be wrapped
			s.Post(beginStatement, wire.NoArguments)
		}
		tx.prelude.replay(s)
		s.use()
		return s, nil
	}
	s, err := tx.newSession(shard)
	if err != nil {
		return nil, err
	}
	tx.others = append(tx.others, s)
	return s, nil
}

// catchUpOthers has every session run the prelude now, as it must to give up the locks of after a savepoint.
func (tx *Transaction) catchUpOthers() error {
	if len(tx.others) > 0 && tx.prelude.overflowed {
		return errPreludeOverflow
	}
	for _, s := range tx.others {
		tx.prelude.replay(s)
	}
	return settleAll(tx.others)
}

// forgetSavepoint follows a RELEASE. It takes the savepoint out of the prelude if nothing else was recorded since, so
// that a transaction may set and release any number of them.
func (tx *Transaction) forgetSavepoint(name string) error {
	first := tx.prelude.releasedFrom(name)
	if first < 0 || tx.prelude.overflowed || tx.c.batch.Repeatable() {
		return nil
	}
	behind := slices.Concat(tx.others, tx.snapshot.unused)
	behind = slices.DeleteFunc(behind, func(s *Session) bool { return s.replayed <= first })
	for _, s := range behind {
		tx.prelude.replay(s)
	}
	if err := settleAll(behind); err != nil {
		return err
	}
	for _, s := range append(behind, tx.current) {
		s.replayed = min(s.replayed, first)
	}
	tx.prelude.truncate(first)
	return nil
}
