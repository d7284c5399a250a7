package txn

import (
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
)

// This file gives a transaction its sessions, and keeps their savepoints and settings alike.

// Attach makes the transaction's session on shard the current one, in which the next statement runs, and returns it. It
// takes a session if there is none. A transaction with work to lose, such as a write or a lock, keeps its former
// session too, and so does one with a snapshot to keep. Any other is rolled back there and begun again on shard.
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
		under := tx.snapshot.takenUnder
		missing := tx.snapshot.missing
		err = tx.restart()
		tx.snapshot.takenUnder = under
		tx.snapshot.missing = missing
	}
	if err == nil {
		tx.current, err = tx.newSession(shard)
	}
	return tx.current, err
}

// restart rolls back a transaction that has no work to lose, such as a write or a lock, and releases its sessions, so
// that it can begin again on any shard. It first waits for the outstanding answers, and repeats an old check that the
// shard owns the rows that were read. It also invalidates the cached rows that a seeming read has changed.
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

// newSession returns a session on a shard where the transaction has none: the one that holds its snapshot there, or
// else one from the pool. The session has been sent the transaction's BEGIN, SET and savepoint statements. The caller
// makes it the current session or adds it to tx.others.
func (tx *Transaction) newSession(shard string) (*Session, error) {
	if s := tx.snapshot.use(shard); s != nil {
		s.claims.Reset(tx.m.topology())
		tx.replayed.replay(s)
		return s, nil
	}
	s, err := tx.acquire(shard)
	if err != nil {
		return nil, err
	}
	tx.join(s)
	return s, nil
}

// AttachAnywhere returns a session for a statement that can run on any shard, and makes it the current one. It prefers
// a session that the transaction already has. Otherwise it takes one on the shard that the client has chosen by name or
// by key, or else on the home shard, or on another while that is down.
func (tx *Transaction) AttachAnywhere() (*Session, error) {
	if tx.current != nil {
		return tx.Attach(tx.current.Shard())
	}
	if unused := tx.snapshot.unused; len(unused) > 0 {
		tx.onFallback = unused[0].Shard() != tx.m.topology().Home()
		return tx.Attach(unused[0].Shard())
	}
	return tx.attachFor(plan.Anywhere)
}

// attachFor returns the transaction's session for a statement that names no table, and makes it the current one. It
// takes a session if there is none on the shard. target says whether the statement needs the home shard or can run
// anywhere. A shard or shard key that the client has chosen for the transaction is respected.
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

// Other returns the transaction's session on shard. It returns nil if there is none, or if that session is the current
// one.
func (tx *Transaction) Other(shard string) *Session { return onShard(tx.others, shard) }

// standingOverride returns the client's choice of a shard or shard key for all statements of the transaction. That is
// the hint on its BEGIN, or else the shard that it has named at login. It is zero if the client has made no choice.
func (tx *Transaction) standingOverride() exec.Override {
	if tx.override.Shard != "" || tx.override.Key != nil {
		return tx.override
	}
	return exec.Override{Shard: tx.c.Shard}
}

// acquire takes a session on shard for the transaction, with the client's settings. To save a round trip, it usually
// does not wait for the statements that clear the session of another client's state. It does wait if the batch could
// not be retried after they fail, if they have failed once in this batch, or if LISTEN channels must be taken over.
func (tx *Transaction) acquire(shard string) (*Session, error) {
	c := tx.c
	pipelined := c.batch.canRetryOwnFailure() && !c.batch.resetFailed
	return c.acquireForTransaction(shard, acquireOptions{pipelined: pipelined, shared: tx.mayFillCache()})
}

// canRetryOwnFailure reports whether the batch could be retried if one of the sidecar's own statements failed, so that
// such a statement can be sent without waiting for its result. That is not so for COPY and DDL, which send further
// messages after a Sync: the server would not skip those.
func (b *Batch) canRetryOwnFailure() bool {
	return b.Retryable() && !b.c.tx.effects.Has(bind.CopyIn|bind.Alters)
}

// acquireForTransaction waits for a session on shard that has the client's settings and listens on its channels. It
// first waits while a migration holds new transactions back. It refuses if the client's session on another shard may
// have a setting whose name was computed at run time, since the sidecar cannot copy that setting. With how.pipelined,
// the statements that make the settings may still be unanswered.
func (c *Client) acquireForTransaction(shard string, how acquireOptions) (*Session, error) {
	if err := c.awaitQuiescence(); err != nil {
		return nil, err
	}
	if err := c.refuseWithoutUnnamed(shard); err != nil {
		return nil, err
	}
	how.pipelined = how.pipelined && !c.listening.NeedsTakeOver(shard)
	s, err := c.acquireWith(shard, c.settings, how)
	if err == nil && c.listening.NeedsTakeOver(shard) && !c.takeOverChannels(s) {
		return nil, sqlerr.ErrGone
	}
	return s, err
}

// join begins the transaction in s. It clears what the sidecar has recorded about the last transaction in s, and sends
// s the BEGIN, SET and savepoint statements so far, without waiting.
func (tx *Transaction) join(s *Session) {
	s.branch = branch{claims: s.claims}
	s.claims.Reset(tx.m.topology())
	if tx.oneShard && tx.mayMissBranches() { // No barrier precedes its snapshot.
		s.sendWaitApart(origin.AllStripes)
	}
	if tx.wrapped {
		s.Post(beginStatement, wire.NoArguments)
	}
	tx.replayed.replay(s)
}

// switchTo makes the session on shard the current one of a transaction that must keep all its sessions, and takes one
// if there is none. The former current session stays in the transaction. It opens a transaction block if there is none,
// and waits for that session's outstanding answers.
func (tx *Transaction) switchTo(shard string) (*Session, error) {
	// Without a transaction block, the Sync that settles the current session would commit.
	tx.wrap()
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

// leaveCurrent prepares for another session to answer the client. It waits for the current session's outstanding
// answers, and checks again that its shard owns the rows that were used if the last check is old. It also records the
// settings that functions have changed there, for the other sessions to replay.
func (tx *Transaction) leaveCurrent() error {
	if err := tx.recheck(tx.current); err != nil {
		return err
	}
	tx.c.batch.oldestCheckSent = time.Time{}
	tx.visibility.awaited = nil
	return tx.carrySettings()
}

// include returns the transaction's session on shard, and takes one if there is none. It sends the session those of the
// transaction's BEGIN, SET and savepoint statements that it lacks. The transaction must have a current session, which
// stays the current one.
func (tx *Transaction) include(shard string) (*Session, error) {
	if err := tx.snapshot.admit(shard, tx.m.topology()); err != nil {
		return nil, err
	}
	if tx.current.Shard() == shard {
		tx.current.use()
		return tx.current, nil
	}
	if tx.replayed.overflowed {
		return nil, errReplayOverflow
	}
	if s := tx.Other(shard); s != nil {
		// The session may have joined for a statement that cannot run in a transaction block, and so lack BEGIN.
		if tx.wrapped && s.isIdle() && !s.Busy() {
			s.Post(beginStatement, wire.NoArguments)
		}
		tx.replayed.replay(s)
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

// catchUpOthers has the sessions other than the current one run those of the transaction's SET and savepoint statements
// that they lack, and waits for them. ROLLBACK TO needs that at once, so that all shards free the locks taken after the
// savepoint.
func (tx *Transaction) catchUpOthers() error {
	if len(tx.others) > 0 && tx.replayed.overflowed {
		return errReplayOverflow
	}
	for _, s := range tx.others {
		tx.replayed.replay(s)
	}
	return settleAll(tx.others)
}

// forgetSavepoint removes a savepoint that the client has just released from the statements that each session must
// replay, if only rollbacks to it were recorded since it was set. That keeps those statements below their size limit.
// Other sessions that have the savepoint first release it, which takes a round trip. It does nothing while the batch
// can be retried, or once the limit has been exceeded.
func (tx *Transaction) forgetSavepoint(name string) error {
	first := tx.replayed.releasedFrom(name)
	if first < 0 || tx.replayed.overflowed || tx.c.batch.Retryable() {
		return nil
	}
	behind := slices.Concat(tx.others, tx.snapshot.unused)
	behind = slices.DeleteFunc(behind, func(s *Session) bool { return s.replayed <= first })
	for _, s := range behind {
		tx.replayed.replay(s)
	}
	if err := settleAll(behind); err != nil {
		return err
	}
	for _, s := range append(behind, tx.current) {
		s.replayed = min(s.replayed, first)
	}
	tx.replayed.truncate(first)
	return nil
}
