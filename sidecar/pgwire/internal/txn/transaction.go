package txn

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/movepause"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/commit"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/pgwire/internal/plain"
	"ringside/sidecar/topology"
)

// beginStatement opens a transaction block on the sidecar's own account.
var beginStatement = wire.Own("begin")

// Transaction is what a client does between two idle states: a transaction block, or one batch.
//
// A transaction chooses its first session late. Until it is pinned, it has done nothing that its replayed statements
// would not do again, so it can be rolled back and restarted on another shard. Once it is pinned, it takes a further
// session for each further shard.
type Transaction struct {
	// m holds what the clients of this event loop share, such as the session pools, the configuration and the plans.
	m *Manager
	// c is the client that runs the transaction.
	c *Client
	// began is when the transaction began.
	began time.Time

	// explicit is true if the client has opened the transaction, by BEGIN or by COMMIT or ROLLBACK AND CHAIN.
	explicit bool
	// wrapped is true if the sidecar has opened a transaction block that the client did not ask for, so that the
	// sidecar decides when to commit. It stays true if the client then sends BEGIN, after which the client decides.
	wrapped bool
	// failed is true if an error has aborted the client's transaction block, so that it accepts only a rollback.
	failed bool
	// committing is true once the transaction has begun to end, by a commit or by the client's ROLLBACK. An error then
	// ends the transaction, and does not leave it in the failed state. A retry of the batch clears the field.
	committing bool
	// ownCommits is true if the transaction's only statement is a CALL or DO that may commit by itself, which only a
	// cluster with one shard allows.
	ownCommits bool
	// abandoned is the reason why the sidecar has rolled the transaction back on its own, or nil if it has not. The
	// client's further statements fail until it ends the transaction (see Usable).
	abandoned error

	// current is the session of the last statement, or nil if the transaction has no session yet. It has been sent the
	// transaction's BEGIN, SET and savepoint statements.
	current *Session
	// others are the transaction's sessions on the other shards. They owe no answer between statements.
	others []*Session
	// onFallback is true if the current session is on a substitute for the home shard (the one with the unsharded
	// tables), because that is down or to spare it work. It becomes false once a statement is routed by a shard key or
	// a named shard, and when the transaction gives its sessions back.
	onFallback bool
	// pinned is true if the transaction may have done something that a restart on another shard would lose, such as a
	// write, a lock, or a read of a particular shard in the client's transaction block. It then keeps its sessions when
	// it goes to a further shard. A retry of the batch clears the field.
	pinned bool
	// replayed has the statements that each session of the transaction must replay, such as BEGIN, SET and SAVEPOINT.
	replayed replayedStatements
	// override is the shard or shard key that a comment on BEGIN has named for all statements. It is zero without such
	// a comment.
	override exec.Override
	// oneShard is true if BEGIN had the hint "one shard". Above READ COMMITTED the transaction is then refused a second
	// shard, and so needs no snapshot of the others.
	oneShard bool

	// confirmed is the latest topology under which the rows that the transaction has changed were known to be still on
	// their shards. It is nil before the first statement.
	confirmed *topology.Topology
	// schema is the sidecar's copy of the system catalogs by which the transaction's first statement was routed, or nil
	// before that.
	schema *bind.Schema

	// moves records which rows the transaction uses, so that a move of rows can tell whether to pause it or wait for
	// it.
	moves movepause.Transaction

	// effects is the union of what the transaction's statements so far may have done, such as write, lock or change
	// settings. At the end, confirmCalls removes bind.Opaque if the called functions are known to leave nothing behind.
	effects bind.Effects
	// lastPlan is the plan of the client's most recent statement that has passed Router.SendPreamble, the last step
	// before it is sent to a shard. It is nil before the first such statement.
	lastPlan *plan.Statement
	// likelyTokens names the tokens that the last statement is expected to invalidate. A token is a version in the
	// cache on which cached query results depend. The field is empty unless that statement is an autocommit write of
	// one table that reaches no code of a user.
	likelyTokens string
	// runsTriggers is true if a statement may have fired one of the application's triggers.
	runsTriggers bool
	// mayLeaveTraces is true if a statement may have called a function whose effects the sidecar does not fully know.
	// Such a function may change settings or other session state, so the sessions are reset before another client uses
	// them.
	mayLeaveTraces bool
	// impure is true if a statement may have done more than read tables and give settings values that the sidecar
	// knows, or if a rollback to a savepoint may have undone such values. The transaction's later reads then bypass the
	// result cache.
	impure bool
	// modes are the isolation level and the access mode that the client has named for this transaction, by BEGIN or SET
	// TRANSACTION, or that AND CHAIN has passed on from the previous one.
	modes plan.Modes
	// snapshot describes the snapshots that a REPEATABLE READ or SERIALIZABLE transaction has of its shards, and holds
	// the sessions that have one but that no statement has needed yet. It is zero if there are none.
	snapshot commonSnapshot
	// visibility tracks where the transaction may have taken locks, and so which statements must first wait for other
	// transactions' half-done two-phase commits.
	visibility visibility
	// ids records the values from sequences that the transaction has inserted into unique columns without looking for
	// duplicates on the other shards. The commit confirms that they are unique.
	ids allocatedIDs
	// readback has the queries that ask which settings and state the transaction has left in its session, with their
	// answers.
	readback readback
	// calls sums up whether the functions that the transaction calls are expected to write, or may leave state in the
	// session.
	calls calls
	// plain tracks whether the transaction has only reads and fast-path writes, which change one table and reach no
	// code of a user, and what its commit must then check.
	plain plain.Transaction
	// usesSequence is true if a write that skips ringside's triggers (a fast-path write) may advance a sequence, which
	// leaves a value in the session.
	usesSequence bool
	// committedByFastPath is true if the transaction has committed by the cheaper path for simple writes, on which the
	// shard confirms that its writes have run no code of a user.
	committedByFastPath bool
	// settings records what the transaction's statements do to the client's settings.
	settings settingsChange
	// ddl records the DDL that the transaction has run or may have run.
	ddl ddl.Change
	// routed records the statements that were routed so far, so that a migration can tell whether they use what it
	// changes, and so whether to abort the transaction.
	routed ddl.Routed
	// audits holds the checks that ask a shard, after a statement, which tables the statement's functions and triggers
	// have used and whether they have run DDL.
	audits ddl.Audits
	// ack collects the waits that must pass before the client is told of the commit. They last until no sidecar can
	// serve an outdated cached copy of the changed rows.
	ack commit.Acknowledgement
}

// open reports whether the transaction is a transaction block, by the client's BEGIN or the sidecar's. Each of its
// sessions has been sent a BEGIN, or will get one first.
func (tx *Transaction) open() bool { return tx.explicit || tx.wrapped }

// Inert reports whether the transaction has no transaction block and has not written, locked or changed anything, so
// that ending it would change nothing.
func (tx *Transaction) Inert() bool { return !tx.open() && tx.effects == 0 }

// Usable returns nil if the transaction can run statements. If it has failed or was abandoned, Usable returns the error
// for any statement that does not end it.
func (tx *Transaction) Usable() error {
	switch {
	case tx.failed:
		return sqlerr.ErrFailedTransaction
	case tx.abandoned != nil:
		return tx.abandoned
	}
	return nil
}

// Pin makes the transaction keep its session until it ends, as a named portal needs. Such a portal may run between any
// two messages, so Pin also rules out the fast path for writes, which turns ringside's triggers off.
func (tx *Transaction) Pin() {
	tx.pinned = true
	tx.plain.NoteOther()
	tx.endPlainWrite()
}

// record adds st, such as a BEGIN, SET or SAVEPOINT, to the statements that each session of the transaction must
// replay. arguments are its parameter values, encoded as in a Bind. The current session, if there is one, must have
// been sent st, or be sent it next. If the list has reached its size limit, record pins the transaction instead, and
// the transaction can then use no other session than the current one.
func (tx *Transaction) record(st *exec.Statement, arguments []byte) {
	if !tx.replayed.add(st, arguments) {
		tx.pinned = true
	} else if tx.current != nil {
		tx.current.replayed = len(tx.replayed.steps)
	}
}

// wrap opens a transaction block on the sidecar's own account unless there is one, so that Sync or the end of a Query
// commits nothing.
func (tx *Transaction) wrap() {
	if !tx.open() {
		if tx.wrapped = true; tx.current != nil {
			tx.current.Post(beginStatement, wire.NoArguments)
		}
	}
}

// sessions returns a new slice with all sessions of the transaction, the current one first. It returns nil if there is
// none.
func (tx *Transaction) sessions() []*Session {
	if tx.current == nil {
		return nil
	}
	return append([]*Session{tx.current}, tx.others...)
}

// Conclude waits for the answers of a batch whose messages have all been sent. Unless the client has begun a
// transaction block, it also commits and ends the transaction, and tx is invalid afterwards. If a statement or the
// commit has failed, it returns the error and leaves ending the transaction to the caller.
func (tx *Transaction) Conclude() (err error) {
	tx.visibility.inBatch = false
	switch {
	case tx.current == nil:
	case tx.wrapped && !tx.explicit:
		err = tx.commit(false)
	case tx.explicit && !tx.failed:
		limits := tx.c.watchdog.ask(tx.current)
		if err = tx.recheck(tx.current); err == nil {
			tx.c.watchdog.take(limits)
		}
	default:
		err = tx.recheck(tx.current)
	}
	if err != nil || tx.explicit {
		return err
	}
	return tx.end()
}

// rollback rolls the transaction back in all its sessions, and waits for that. A session that fails to roll back is
// closed, which has the same effect. The transaction keeps the sessions until detach.
func (tx *Transaction) rollback() {
	defer tx.c.task.Restore(tx.c.task.Shield())
	sessions := tx.sessions()
	for _, s := range sessions {
		_ = s.Settle() // The caller has an error already, or the client wants none.
		if !s.isIdle() {
			backend.Query(s.Backend, "rollback", backend.Discard)
		}
	}
	for _, s := range sessions {
		if s.Settle() != nil {
			s.Close()
		}
		if tx.open() {
			s.ForgetReport()
		}
	}
}

// Abort marks the client's transaction block as failed after an error, and frees the locks that were taken since its
// last savepoint. The transaction keeps its sessions, so that ROLLBACK TO SAVEPOINT can recover it. If a session is
// lost or has left the block, or the locks cannot be freed, the whole transaction is rolled back instead.
func (tx *Transaction) Abort() {
	if tx.failed = true; tx.current == nil {
		return
	}
	if slices.ContainsFunc(tx.sessions(), (*Session).isIdle) || !tx.freeLocks() { // A lost session counts as idle.
		tx.abandon(sqlerr.ErrFailedTransaction)
	} else if tx.effects.Has(bind.ChangesSettings | bind.LocalSettings) {
		tx.pinned = true // The replayed statements may include the one that has failed.
	}
}

// abandon rolls a transaction block back on the sidecar's own account, and gives its sessions back. It stores the error
// why in tx.abandoned, for the client's further statements in that block.
func (tx *Transaction) abandon(why error) {
	tx.rollback()
	tx.detach()
	tx.abandoned = why
}

// detach takes all sessions from a transaction that has ended in them. The client keeps those in which it has state,
// and the others go back to the pool. It also forgets the transaction's snapshot and where it has taken locks.
func (tx *Transaction) detach() {
	tx.snapshot.drop(tx)
	for _, s := range tx.others {
		tx.giveBack(s)
	}
	if tx.current != nil {
		tx.giveBack(tx.current)
	}
	tx.current = nil
	tx.others = nil
	tx.readback = readback{}
	tx.c.batch.oldestCheckSent = time.Time{}
	tx.onFallback = false
	tx.visibility = visibility{}
}

// giveBack records what the ended transaction may have left in s, and returns s to the pool. If the client has state in
// s or is in session mode, the client keeps s instead. State that is only LISTEN channels may pass to a session that
// listens for many clients, and s itself may become that session.
func (tx *Transaction) giveBack(s *Session) {
	s.ForgetPortals()
	s.UseTypes(nil)
	s.quiet = false
	s.dirty = s.dirty || (tx.effects != 0 && !tx.leavesSessionsClean()) || tx.mayLeaveTraces
	s.unread = s.unread || tx.ranCode()
	if tx.effects.Has(maySet) && !(s == tx.current && tx.settings.read) {
		s.settings = unknownSettings
	}
	if tx.mayLeaveState(s) && s.Lost() == nil {
		s.keepOrDropState()
	}
	if adopted := tx.c.handOverChannels(s); adopted {
		return
	}
	s.kept = s.Lost() == nil && (s.kept || tx.c.SessionMode)
	if tx.mayMisreadLiterals() {
		s.dropUnread()
	}
	if !s.kept {
		tx.c.Release(s)
	}
}

// end cleans up after the commit or rollback. It reads the settings and other state that the transaction has left in
// its sessions, gives the sessions back, and recycles tx, which is invalid afterwards. It also waits until the
// transaction's DDL is in force in all sidecars, and for the waits in tx.ack. After an error the client must not be
// told that the transaction has succeeded.
func (tx *Transaction) end() (err error) {
	m := tx.m
	c := tx.c
	c.batch.ForbidRetry()
	tx.preferSetter()
	if s := tx.current; s != nil {
		err = tx.invalidateUnwrapped()
		tx.completeReadback(s)
		if !tx.settings.undone && !c.task.Gone && s.Lost() == nil {
			tx.reviewCode(s)
			tx.keepUnnamed(s)
			for _, other := range tx.others {
				tx.keepUnnamed(other)
			}
		}
		if tx.effects.Has(maySet) && !c.task.Gone {
			tx.readSettings(s)
		}
		m.deps.Counts.Transactions++
		m.deps.Counts.TransactionTime += m.now().Sub(tx.began)
	}
	tx.detach()
	tx.endSequenceUse()
	err = cmp.Or(err, tx.endDDL())
	if len(c.held) == 0 {
		c.forgetSessionState()
	}
	tx.undoRecalled()
	c.dialect = c.settings.dialect
	c.tx = nil
	c.watchdog.end()
	c.front.TransactionEnded()
	ack := tx.ack
	*tx = Transaction{routed: tx.routed.Recycled(), plain: tx.plain.Recycled()}
	m.spares.Put(tx)
	ack.Await(&c.task, m.now)
	return err
}
