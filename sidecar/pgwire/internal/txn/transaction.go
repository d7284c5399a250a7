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

var beginStatement = wire.Own("begin")

// Transaction is what a client does between two idle states: a transaction block, or one batch.
//
// It chooses its first session late. Until it is pinned, it has done nothing that its prelude would not repeat, so it
// can be rolled back and begun again on another shard. After that it takes a further session for each further shard.
type Transaction struct {
	m     *Manager
	c     *Client
	began time.Time

	explicit   bool  // the client has sent BEGIN
	wrapped    bool  // the sidecar has, so that it decides when to commit
	failed     bool  // explicit, and aborted by an error
	committing bool  // an error ends it
	ownCommits bool  // its only statement is code that commits
	abandoned  error // why the sidecar has rolled it back; the client is told at its next statement

	current  *Session   // of the last statement; it has run all of the prelude
	others   []*Session // the other shards' sessions, which owe no answer between statements
	standsIn bool       // current is there in place of the home shard, and no statement has chosen it
	pinned   bool
	prelude  prelude
	override exec.Override // by a comment on BEGIN
	oneShard bool          // likewise: it needs no snapshot of other shards

	confirmed *topology.Topology // under which its changed rows were last known to be on their shards
	schema    *bind.Schema       // by which its first statement was routed

	moves movepause.Transaction

	effects          bind.Effects    // of all statements so far
	last             *plan.Statement // the last query
	likelyTokens     string          // that it ends, if it is a plain write in autocommit
	runsTriggers     bool            // a statement may have fired a trigger of the application
	mayLeaveTraces   bool            // in its sessions, although effects does not say so
	impure           bool            // a statement is not known to have only read tables
	modes            plan.Modes      // that the client has named
	snapshot         commonSnapshot
	visibility       visibility
	ids              drawnIDs
	survey           survey
	calls            calls
	plain            plain.Transaction
	draws            bool // a plain write may use a sequence
	committedPlainly bool
	settings         settingsChange
	ddl              ddl.Change
	routed           ddl.Routed
	audits           ddl.Audits
	ack              commit.Acknowledgement
}

// open reports whether the session has had a BEGIN, or will get one first.
func (tx *Transaction) open() bool { return tx.explicit || tx.wrapped }

// Inert reports whether the transaction has done nothing that its end would change.
func (tx *Transaction) Inert() bool { return !tx.open() && tx.effects == 0 }

// Usable returns the error that any statement gets unless it ends the transaction.
func (tx *Transaction) Usable() error {
	switch {
	case tx.failed:
		return sqlerr.ErrFailedTransaction
	case tx.abandoned != nil:
		return tx.abandoned
	}
	return nil
}

// Pin keeps the transaction's session, as a named portal needs. Such a portal may run between any two messages, so all
// triggers stay on from now on.
func (tx *Transaction) Pin() {
	tx.pinned = true
	tx.plain.NoteOther()
	tx.endPlainWrite()
}

// record adds a step that the transaction's session, if it has one, is running.
func (tx *Transaction) record(st *exec.Statement, arguments []byte) {
	if !tx.prelude.add(st, arguments) {
		tx.pinned = true
	} else if tx.current != nil {
		tx.current.replayed = len(tx.prelude.steps)
	}
}

// wrap opens a transaction block unless there is one, so that Sync or the end of a Query commits nothing.
func (tx *Transaction) wrap() {
	if !tx.open() {
		if tx.wrapped = true; tx.current != nil {
			tx.current.Post(beginStatement, wire.NoArguments)
		}
	}
}

// sessions returns all sessions of the transaction.
func (tx *Transaction) sessions() []*Session {
	if tx.current == nil {
		return nil
	}
	return append([]*Session{tx.current}, tx.others...)
}

// Conclude follows a batch whose messages have all been sent. It ends the transaction too, unless the client began it.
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

// rollback ends the transaction in its sessions. One that fails to is closed, which has the same effect.
func (tx *Transaction) rollback() {
	defer tx.c.task.Restore(tx.c.task.Shield())
	sessions := tx.sessions()
	for _, s := range sessions {
		_ = s.Settle() // the caller has an error already, or the client wants none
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

// Abort marks a transaction block as failed. Its sessions stay, for ROLLBACK TO SAVEPOINT.
func (tx *Transaction) Abort() {
	if tx.failed = true; tx.current == nil {
		return
	}
	if slices.ContainsFunc(tx.sessions(), (*Session).isIdle) || !tx.freeLocks() { // a lost session is idle
		tx.abandon(sqlerr.ErrFailedTransaction)
	} else if tx.effects.Has(bind.ChangesSettings | bind.LocalSettings) {
		tx.pinned = true // the prelude may have the failed step
	}
}

// abandon rolls a transaction block back on the sidecar's own account.
func (tx *Transaction) abandon(why error) {
	tx.rollback()
	tx.detach()
	tx.abandoned = why
}

// detach takes the sessions from a transaction that has ended in them. The client keeps those that have state of its
// own.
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
	tx.survey = survey{}
	tx.c.batch.checked = time.Time{}
	tx.standsIn = false
	tx.visibility = visibility{}
}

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
		s.inspect()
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

// end follows the commit or rollback: it learns what the transaction has left in its session, and gives the session
// back. The error means that the client must not take the transaction for acknowledged. tx is invalid afterwards.
func (tx *Transaction) end() (err error) {
	m := tx.m
	c := tx.c
	c.batch.Unmark()
	tx.preferSetter()
	if s := tx.current; s != nil {
		err = tx.invalidateUnwrapped()
		tx.completeSurvey(s)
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
	tx.endDraws()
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
