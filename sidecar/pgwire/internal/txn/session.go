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

// Session is a pooled session on a shard, and what it has in it. It implements exec.Session.
type Session struct {
	*backend.Backend
	User            string
	Connected, Used time.Time

	m       *Manager
	client  *Client            // nil while it is in the pool
	relay   func(wire.Message) // of the relay that has it instead of a client
	kept    bool               // the client has it between transactions too
	quiet   bool               // notices and changes of parameters are not the client's business
	noticed bool               // a notice has been kept from the client

	settings   *settings // nil: those of its start; unknownSettings: any
	hasUnnamed bool      // it may have settings of its client that settings lacks
	unread     bool      // code may have changed its settings since their last reset (unread.go)
	owner      uint32    // the client that held it last
	dirty      bool      // a client may have left something in it
	foreign    bool      // which the present one must not see
	temporary  []string  // the names of its temporary relations, as of its last transaction
	reset      resetRun
	sequences  sequences.Session

	watched   backend.Position // Next at the last tick of its client's watchdog
	idleLimit time.Duration    // after which the server may end it in the pool; 0: none

	branch
}

// branch is the part of a transaction that is in one session.
type branch struct {
	commit.State
	replayed     int // steps of the transaction's prelude that the session has run
	claims       exec.Claims
	rest         rest.Branch
	plain        plain.Branch
	effects      bind.Effects // of the statements that it was sent
	saved        bool         // it may be inside a savepoint of the sidecar's
	interruption interruption
	undone       bool            // the client has rolled back to a savepoint, and perhaps all writes with it
	setsUnnamed  bool            // its code may have changed a setting whose name is unknown
	later        *wire.Statement // see PostLater
	// ran says that it has run a statement of the client as it is, and not only the parts of one.
	ran bool
	// calling is the messages of its last calls of package unique. keepsRows says that their last check has rows.
	calling   resetRun
	keepsRows bool
	compared  []uint32 // the indexes of its own DDL that have been searched for duplicates
}

// SessionOf returns the session behind a handler of the loop, or nil if it is none.
func SessionOf(h evloop.Handler) *Session {
	l, _ := backend.ListenerOf(h).(*listener)
	return (*Session)(l)
}

// Client returns the client that has the session, or nil.
func (s *Session) Client() *Client { return s.client }

// Kept reports whether a client has the session between transactions too.
func (s *Session) Kept() bool { return s.kept }

// Save sends a SAVEPOINT before a statement that may be cancelled. made reports whether the server has set it.
func (s *Session) Save(st *wire.Statement) (made func() bool) {
	s.saved = true
	answer := s.Ask(st)
	s.SpareSent()
	return func() bool { return answer.Done }
}

// PostLater has Post send a statement when the transaction next uses the session, if it does.
func (s *Session) PostLater(st *wire.Statement) { s.later = st }

// use precedes whatever a session of the transaction is sent for the client.
func (s *Session) use() {
	s.postDeferred()
	s.ForgetWrote()
}

func (s *Session) postDeferred() {
	if s.later != nil && s.Status() != wire.StatusFailed {
		s.Post(s.later, wire.NoArguments)
	}
	s.later = nil
	s.plain.SendDue(s.Backend)
}

// Affect notes what the next statement may do.
func (s *Session) Affect(effects bind.Effects) {
	if s.effects |= effects; effects.Has(bind.Writes) {
		s.client.batch.watch.arm(s)
	}
}

// Parameter returns a setting that the server reports.
func (s *Session) Parameter(name string) string { return s.Server.Parameters[name] }

// HasTemporary reports whether the session had a temporary relation at the end of its last transaction.
func (s *Session) HasTemporary(name string) bool { return slices.Contains(s.temporary, name) }

// parameters returns a copy of what the session has reported, as a client is shown it.
func (s *Session) parameters() map[string]string {
	reported := maps.Clone(s.Server.Parameters)
	reported[applicationName] = shownValue(applicationName, reported[applicationName])
	return reported
}

// shownValue hides the name that a session has for want of a client's.
func shownValue(name, value string) string {
	if name == applicationName && value == pgpool.ClientApplicationName {
		return ""
	}
	return value
}

func (s *Session) isIdle() bool { return s.Status() == wire.StatusIdle }

// onShard returns the session of a list that is on a shard, or nil.
func onShard(list []*Session, shard string) *Session {
	s, _ := each.Find(list, func(s *Session) bool { return s.Shard() == shard })
	return s
}

// settleAll settles sessions in one round trip, and returns the first error.
func settleAll(sessions []*Session) error { return backend.SettleAll(sessions) }

// listener is a Session as its backend knows it.
type listener Session

func (l *listener) Closed() {
	delete(l.m.sessions, (*Session)(l))
	l.m.Pools.Closed((*Session)(l))
}

func (l *listener) Lost(midMessage bool) (survives bool) {
	if !l.kept && !midMessage { // as for a relay, which is woken
		return true
	}
	// The client would go on as if it had its locks and temporary tables.
	l.client.front.Disconnect(
		sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.", "the session has ended: %v", l.Backend.Lost()))
	return false
}

func (l *listener) Receive(m wire.Message) {
	c := l.client
	switch {
	case l.relay != nil:
		l.relay(m)
	case c == nil: // a collector has it
	case m.Kind() == wire.Notification:
		if l.kept || c.tx != nil && c.tx.effects.Has(bind.SessionState|bind.Opaque) {
			c.listening.Receive(l.Backend, m)
		}
	case m.Kind() == wire.Notice && l.hidesNotice(m):
	case c.batch == nil || l.quiet || (*Session)(l).resetting():
		l.noticed = l.noticed || m.Kind() == wire.Notice
	case m.Kind() == wire.Notice && l.Answering() >= l.calling.from && l.Answering() < l.calling.until:
		// With debug_print_plan it would show the sidecar's key.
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
			c.tx.effects |= bind.ChangesSettings // a trigger may have
		}
	}
}

// hidesNotice takes a report of changed keys, and recognizes the warning about a second BEGIN of the sidecar's making.
// It also notes the warning about a cancelled wait for a standby.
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
	second := tx != nil && (tx.wrapped && !tx.explicit || l.Busy() && !l.Relays())
	if l.TakeNotice(state, text, detail, routine) {
		return true
	}
	return second && string(state) == sqlerr.InTransaction
}

func (l *listener) Restate(pg *pgconn.PgError, byCheck bool) error {
	l.sequences.NoteError(pg.Code)
	if byCheck {
		pg.Position = 0 // it is in the check, which may name the client's table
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

// waitedForCluster reports whether a lock timeout has struck in the guard or the fence. Those wait only for the locks
// of moves and ring changes, which the application knows nothing of. In every language the context names the functions.
func waitedForCluster(timeout *pgconn.PgError) bool {
	return strings.Contains(timeout.Where, "ringside.admit(") || strings.Contains(timeout.Where, "ringside.hold_view(")
}

// unseenReferenceWrite returns the error for a write that a reference table's guard has refused, if a repetition would
// not help: the transaction's topology t has the table, so the router has not seen the write. Otherwise it returns nil.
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
