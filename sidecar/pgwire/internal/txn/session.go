package txn

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/commit"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/pgwire/internal/plain"
	"ringside/sidecar/pgwire/internal/rest"
	"ringside/sidecar/pgwire/internal/sequences"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/topology"
)

// Session is a pooled connection to a shard, with what the sidecar knows of its state. It implements exec.Session.
type Session struct {
	// Backend is the connection, which sends the messages and matches their answers.
	*backend.Backend
	// User is the role that the session has logged in as.
	User string
	// Connected is when the connection was opened.
	Connected time.Time
	// Used is when a client last took the session from the pool or gave it back.
	Used time.Time

	// m is the manager whose pools the session belongs to.
	m *Manager
	// client is the client that holds the session, or nil if none does.
	client *Client
	// relay receives the session's notifications and other asynchronous messages while the session is a shared one,
	// which belongs to no client and runs LISTEN on behalf of many. It is nil for any other session.
	relay func(wire.Message)
	// kept is true if the client holds the session between transactions too, because it has or may have state there, or
	// is in session mode. The loss of such a session disconnects the client.
	kept bool
	// quiet is true while the session's notices and changes of parameters must not be passed to the client.
	quiet bool
	// noticed is true if a notice was dropped because the session was quiet or being reset, or its client idle. It is
	// cleared before a SET or SHOW is tried in the session, since an answer that comes with a notice is not cached.
	noticed bool

	// settings are the settings that the session has, apart from the changes of an open transaction. nil means those of
	// its start, and unknownSettings that it may have any.
	settings *settings
	// hasUnnamed is true if a function or trigger of the client may have changed a setting in the session whose name
	// the sidecar does not know. Such a setting cannot be copied to another session, so the client keeps this one.
	hasUnnamed bool
	// unread is true if a user's code may have run in the session since it was last cleared for a client, and may have
	// changed settings that the sidecar has not read (unread.go).
	unread bool
	// owner is the id of the client that holds the session, or that held it last.
	owner uint32
	// dirty is true if a client may have left state in the session besides settings, such as sequence values.
	dirty bool
	// needsFullReset is true if the session has leftover state besides settings, such as sequence values, that its
	// present client must not see. Resetting just its settings is then not enough before the client's next statement.
	needsFullReset bool
	// temporary has the names of the session's temporary relations, as read after the last transaction that may have
	// changed them.
	temporary []string
	// reset is the range of the messages by which sendReset has last cleared the session for a client.
	reset messageRange
	// sequences tracks the values for currval and lastval that the session has.
	sequences sequences.Session

	// positionAtTick is the position of the session's next message when the timer for its client's timeouts last fired.
	// If the position is the same the next time, nothing was sent in between.
	positionAtTick backend.Position
	// idleLimit is the idle_session_timeout after which the server may end the session while it is in the pool. 0 means
	// no limit.
	idleLimit time.Duration

	// branch has the state of the present transaction that concerns only this session. It is cleared when the session
	// joins a transaction.
	branch
}

// branch is the part of a transaction that is in one session.
type branch struct {
	// State has what the commit needs to know of this session, such as the keys of the changed rows that ringside's
	// triggers have reported, and whether the transaction has written here.
	commit.State
	// replayed is how many of the transaction's replayed statements (BEGIN, SET, savepoints) the session has been sent.
	replayed int
	// claims are the shard keys that the transaction relies on this shard to own. They may also say that it relies on
	// all keys, or on keys that are not listed.
	claims exec.Claims
	// rest tracks whether the transaction holds, in this session, the lock that keeps rows from leaving the shard.
	rest rest.Branch
	// plain has the state of the session's fast-path writes, which change one table and reach no code of a user. It
	// tells, for example, which of ringside's triggers they have turned off.
	plain plain.Branch
	// effects is the union of what the statements that were sent to this session may do.
	effects bind.Effects
	// writesAnyRow is true if one of those statements may change other rows than those of the claimed shard keys.
	writesAnyRow bool
	// inOwnSavepoint is true if the session may be inside a savepoint that the sidecar has set. It stays true until the
	// transaction ends. Client.auditFailure also sets it, to have the failed session rolled back.
	inOwnSavepoint bool
	// interruption describes the sidecar's last cancellation of a statement in this session to break a deadlock, with
	// the error that the client gets in place of the server's.
	interruption interruption
	// undone is true after a client's ROLLBACK TO, or after a statement was undone by the check of its unique values.
	// Either may have undone all writes of the transaction in this session.
	undone bool
	// setsUnnamed is true if a function or trigger that the transaction has run in this session may have changed a
	// setting whose name the sidecar does not know.
	setsUnnamed bool
	// deferred is a statement of the sidecar's own, such as the release of a savepoint, that is sent only when the
	// transaction next uses the session. It is nil if there is none.
	deferred *wire.Statement
	// ran is true once a whole statement of the client has been assigned to the session, and not only its share of
	// statements that span several shards.
	ran bool

	// uniqueCalls is the range of the messages of the latest calls that check unique values in this session. Their
	// notices are hidden from the client.
	uniqueCalls messageRange
	// keepsRows is true once the shard has recorded rows that the transaction has written under deferrable unique
	// constraints, whose values must be checked for duplicates on the other shards. It stays true after that check.
	keepsRows bool
	// compared has the OIDs of the transaction's new indexes that have already been searched for duplicates across
	// shards. Only the session that was current at the search records the index.
	compared []uint32
}

// SessionOf returns the session whose connection an event loop handler serves, or nil if the handler serves something
// else.
func SessionOf(h evloop.Handler) *Session {
	l, _ := backend.ListenerOf(h).(*listener)
	return (*Session)(l)
}

// Client returns the client that holds the session, or nil if none does.
func (s *Session) Client() *Client { return s.client }

// Kept reports whether a client holds the session between transactions too.
func (s *Session) Kept() bool { return s.kept }

// Save sends st, a SAVEPOINT of the sidecar's own, ahead of a statement that may be cancelled. The cancellation spares
// st. Save does not wait: made reports whether the server has confirmed the savepoint so far.
func (s *Session) Save(st *wire.Statement) (made func() bool) {
	s.inOwnSavepoint = true
	answer := s.Ask(st)
	s.SpareSent()
	return func() bool { return answer.Done }
}

// PostLater defers a statement without parameters until the transaction next uses the session. If the transaction never
// does, the statement is not sent. It replaces any statement that was deferred before.
func (s *Session) PostLater(st *wire.Statement) { s.deferred = st }

// use prepares the session for more work of the client: it sends the deferred statements, and forgets the shard's
// answer on whether the transaction has written there. Call it before sending anything for the client.
func (s *Session) use() {
	s.postDeferred()
	s.ForgetWrote()
}

// postDeferred sends, without waiting, the statements that were put off until the session's next use: s.deferred, and
// the one that turns ringside's triggers on again after a write has skipped them. If the transaction has failed in the
// session, it drops them instead.
func (s *Session) postDeferred() {
	if s.deferred != nil && s.Status() != wire.StatusFailed {
		s.Post(s.deferred, wire.NoArguments)
	}
	s.deferred = nil
	s.plain.SendDue(s.Backend)
}

// Affect adds effects, what the session's next statement may do, to those recorded for the session. If the statement
// may write values that must be checked for duplicates on other shards, Affect also has the shard record the written
// rows, usually behind a savepoint.
func (s *Session) Affect(effects bind.Effects) {
	s.writesAnyRow = s.writesAnyRow || effects.Has(bind.Writes)
	s.affectClaimed(effects)
}

// affectClaimed is Affect for a statement that changes only rows of the shard keys that it claims.
func (s *Session) affectClaimed(effects bind.Effects) {
	if s.effects |= effects; effects.Has(bind.Writes) {
		s.client.batch.watch.arm(s)
	}
}

// Parameter returns the value that the server has last reported for a setting by ParameterStatus, or "".
func (s *Session) Parameter(name string) string { return s.Server.Parameters[name] }

// HasTemporary reports whether the session had a temporary relation of that name at the end of its last transaction.
func (s *Session) HasTemporary(name string) bool { return slices.Contains(s.temporary, name) }

// parameters returns a copy of the settings that the server has reported by ParameterStatus, by name, as a client is to
// see them.
func (s *Session) parameters() map[string]string {
	reported := maps.Clone(s.Server.Parameters)
	reported[applicationName] = shownValue(applicationName, reported[applicationName])
	return reported
}

// shownValue returns the value of a reported setting as a client is to see it. It hides the application_name that
// ringside gives a session whose client has set none.
func shownValue(name, value string) string {
	if name == applicationName && value == pgpool.ClientApplicationName {
		return ""
	}
	return value
}

// isIdle reports whether the server's last ReadyForQuery has said that the session is outside a transaction block. A
// lost session counts as idle too.
func (s *Session) isIdle() bool { return s.Status() == wire.StatusIdle }

// onShard returns the session in list that is on the given shard, or nil.
func onShard(list []*Session, shard string) *Session {
	s, _ := each.Find(list, func(s *Session) bool { return s.Shard() == shard })
	return s
}

// settleAll waits, in one round trip, until each session has answered all that it was sent and is ready for a query. It
// returns the first error.
func settleAll(sessions []*Session) error { return backend.SettleAll(sessions) }

// listener is a Session in its role as the receiver of its connection's events. It has nothing to do with LISTEN.
type listener Session

// Closed removes the session from the manager and from its pool. The backend calls it when the connection has closed.
func (l *listener) Closed() {
	delete(l.m.sessions, (*Session)(l))
	l.m.Pools.Closed((*Session)(l))
}

// Lost handles the loss of the session's connection, and reports whether the client can go on. It disconnects a client
// that keeps the session between transactions. It does the same if midMessage is true, which means that the client has
// got only a part of a message.
func (l *listener) Lost(midMessage bool) (survives bool) {
	if !l.kept && !midMessage { // This covers the session of a relay too, which is woken.
		return true
	}
	// The client must not go on, since it would assume that it still has its locks and temporary tables.
	l.client.front.Disconnect(
		sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.", "the session has ended: %v", l.Backend.Lost()))
	return false
}

// Receive handles a message that answers no request: a notification, a notice or a ParameterStatus. It passes the
// message on, hides it, or records the changed setting.
func (l *listener) Receive(m wire.Message) {
	c := l.client
	switch {
	case l.relay != nil:
		l.relay(m)
	case c == nil: // No client has the session, as while its sequence values are being read.
	case m.Kind() == wire.Notification:
		if l.kept || c.tx != nil && c.tx.effects.Has(mayChangeState) {
			c.listening.Receive(l.Backend, m)
		}
	case m.Kind() == wire.Notice && l.hidesNotice(m):
	case c.batch == nil || l.quiet || (*Session)(l).resetting():
		l.noticed = l.noticed || m.Kind() == wire.Notice
	case m.Kind() == wire.Notice && l.Answering() >= l.uniqueCalls.from && l.Answering() < l.uniqueCalls.until:
		// The notice belongs to a check of unique values. With debug_print_plan it would show the sidecar's key.
	case m.Kind() == wire.Notice:
		c.batch.Out.Pass(m)
	default:
		body := m.Body()
		name := string(body.Text())
		value := string(body.Text())
		c.dialect.follow(name, value)
		c.ParametersChanged = true
		if c.tx != nil && (value != c.settings.reported[name] || c.tx.settings.literals.sql != "") {
			c.tx.settings.literals.note(name)
		}
		if c.tx != nil && c.tx.effects.Has(bind.Writes) && shownValue(name, value) != c.settings.reported[name] {
			c.tx.effects |= bind.ChangesSettings // A trigger may have changed the setting.
		}
	}
}

// hidesNotice reports whether the notice m must be hidden from the client, and records what it tells the sidecar. It
// hides the reports of ringside's triggers, and the warning about a second BEGIN that the sidecar has caused. It also
// notes DDL that the commit reports, and the warning about a cancelled wait for a standby.
func (l *listener) hidesNotice(m wire.Message) bool {
	var state, text, detail, routine []byte
	for body := m.Body(); len(body.Rest) > 1; {
		switch field, value := body.Byte(), body.Text(); field {
		case 'C':
			state = value
		case 'M':
			text = value
		case 'D':
			detail = value
		case 'R':
			routine = value
		}
	}
	tx := l.client.tx
	if tx != nil && tx.committing && string(text) == commit.AlteredNotice {
		tx.effects |= bind.Alters
		tx.ddl.NoteAtCommit()
	}
	if tx != nil && tx.committing && string(text) == ddl.KeepsResultsNotice {
		tx.ddl.NoteKeepsResults(l.Shard())
		return true
	}
	ownBegin := tx != nil && (tx.wrapped && !tx.explicit || l.Busy() && !l.Relays())
	if l.TakeNotice(state, text, detail, routine) {
		return true
	}
	return ownBegin && string(state) == sqlerr.InTransaction
}

// Restate turns a server's error into the one that the sidecar acts on or gives the client. For example, if ringside's
// trigger refuses a row that the shard does not own, the error becomes one that can be retried. byCheck is true if one
// of the sidecar's checks has failed, and not the client's statement. Restate also updates the session's state by what
// the error shows, such as that rows have begun to move.
func (l *listener) Restate(pg *pgconn.PgError, byCheck bool) error {
	l.sequences.NoteError(pg.Code)
	if byCheck {
		pg.Position = 0 // The position is in the text of the check, which may name the client's table.
	}
	if c := l.client; c != nil && c.tx != nil {
		c.tx.audits.NoteError(l.Backend, pg)
	}
	if l.rest.NoteError(l.m.resting, l.Backend, pg) {
		return sqlerr.Conflict(l.Shard(), "rows have begun to move")
	}
	if pg.Code == sqlerr.Frozen {
		l.plain.NoteRefusal(l.Answering(), l.m.now())
	}
	switch pg.Code {
	case sqlerr.WrongState:
		if l.client != nil && (*Session)(l).onHome() {
			return l.client.sequences.ExplainUndefined(&l.sequences, pg)
		}
	case sqlerr.ForeignKeyViolation:
		if c := l.client; c != nil && c.tx != nil {
			return c.tx.explainForeignKey(l.Shard(), pg)
		}
	case sqlerr.LaterEpoch, sqlerr.NotOwner, sqlerr.Frozen, sqlerr.Closed:
		if refusal := unseenReferenceWrite(l.claims.Since, pg); refusal != nil {
			return refusal
		}
		return &sqlerr.ConflictError{Shard: l.Shard(), Cause: pg, ByCheck: byCheck}
	case sqlerr.LockNotAvailable:
		if waitedForCluster(pg) || l.WaitsForCluster(l.Answering()) {
			return sqlerr.Conflict(l.Shard(), "a move or a change of the ring has held its locks for too long")
		}
	case sqlerr.Cancelled:
		if l.Answering() < l.interruption.until {
			restated := *l.interruption.err
			restated.Where = pg.Where
			return &restated
		}
	}
	return pg
}

// waitedForCluster reports whether a lock timeout has struck in ringside's trigger that refuses rows of other shards,
// or in its lock against moves. Those wait only for the locks of moves and ring changes, which the application knows
// nothing of. The error's context names the functions in every language of the server.
func waitedForCluster(timeout *pgconn.PgError) bool {
	return strings.Contains(timeout.Where, "ringside.admit(") || strings.Contains(timeout.Where, "ringside.hold_view(")
}

// unseenReferenceWrite returns the error for a write that ringside's trigger on a reference table has refused, if a
// retry would not help. That is so if t, the transaction's topology, already has the table, since the router then
// cannot have seen the write. Otherwise it returns nil.
func unseenReferenceWrite(t *topology.Topology, refusal *pgconn.PgError) *pgconn.PgError {
	if refusal.ConstraintName != origin.ReferenceGuard || t == nil {
		return nil
	}
	if table := t.Table(refusal.SchemaName + "." + refusal.TableName); table == nil || !table.MayHaveCopies() {
		return nil
	}
	err := sqlerr.Refuse(sqlerr.NotSupported, "Write it by a statement that names it and has no routing hint, "+
		"not from a function, a DO block or another table's trigger.", "%s", refusal.Message)
	err.Where = refusal.Where
	return err
}

// isSilent reports whether the session was given up because its shard does not answer.
func (s *Session) isSilent() bool { return errors.Is(s.Lost(), sqlpool.ErrSilent) }
