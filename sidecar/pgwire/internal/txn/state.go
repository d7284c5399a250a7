package txn

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
)

// This file sees to it that a client keeps the state that it has put into a session, and that no other client gets
// it. The sidecar does not interpret statements for that. It asks the session after each transaction that may have
// changed something.

// maySet are the effects that may change a session's settings, so that the sidecar reads those after the transaction.
const maySet = bind.ChangesSettings | bind.Opaque

// mayChangeState are the effects that may change other state of a session, such as its locks, channels and temporary
// tables.
const mayChangeState = bind.SessionState | bind.HiddenState | bind.Opaque

// A session's connection slot is an advisory lock, which pg_advisory_unlock_all() would release. So before such a
// statement the session takes the lock for the transaction too. Afterwards it takes the session lock again, together
// with its mark, a second lock that identifies the session.
var (
	// holdSlotSQL is an expression that locks the connection slot $1 for the transaction.
	holdSlotSQL = fmt.Sprintf("pg_catalog.pg_try_advisory_xact_lock(%d, $1::pg_catalog.int4)", pgpool.LockSlot)
	// retakeSlotSQL is an expression that takes the session locks on the connection slot $1 and on the mark $2. It is
	// true if both succeed.
	retakeSlotSQL = fmt.Sprintf("pg_catalog.pg_try_advisory_lock(%d, $1::pg_catalog.int4) and "+
		"pg_catalog.pg_try_advisory_lock_shared(%d, $2::pg_catalog.int4)", pgpool.LockSlot, pgpool.LockOwner)

	// holdSlotStatement selects holdSlotSQL. It precedes a statement that may release advisory locks.
	holdSlotStatement = wire.Own("select " + holdSlotSQL)
	// retakeSlotStatement selects retakeSlotSQL. It follows a statement that may release advisory locks.
	retakeSlotStatement = wire.Own("select " + retakeSlotSQL)
)

// inspectStatement returns one row that describes what a client has left in the session. Its columns are: whether the
// session has its connection slot; whether it has cursors, temporary objects or locks; the names of its temporary
// relations; the names of its channels; and whether it has statements that PREPARE has made. Zero bytes separate the
// names.
var inspectStatement = wire.Own(fmt.Sprintf(`select %s,
exists (select from pg_catalog.pg_cursors where is_holdable)
or exists (`+pgcatalog.TemporaryObjectsSQL+`)
or exists (select from pg_catalog.pg_locks where locktype = 'advisory' and pid = pg_catalog.pg_backend_pid()
	and (classid, objid::pg_catalog.int8, objsubid) not in ((%d, $1, 2), (%d, $2, 2))),
(select pg_catalog.string_agg(pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8'), pg_catalog.decode('00', 'hex'))
	`+pgcatalog.TemporaryRelationsSQL+`),
(select pg_catalog.string_agg(pg_catalog.convert_to(c, pg_catalog.pg_client_encoding()), pg_catalog.decode('00', 'hex'))
	from pg_catalog.pg_listening_channels() c),
exists (select from pg_catalog.pg_prepared_statements where from_sql)`,
	retakeSlotSQL, pgpool.LockSlot, pgpool.LockOwner))

// slot returns the number of the session's connection slot, encoded as an int4 parameter. The slot is the advisory lock
// by which the session counts against ringside's limit of connections.
func (s *Session) slot() []byte { return wire.Int4(uint32(s.Server.Slot)) }

// mark returns the session's mark, encoded as an int4 parameter. The mark is the key of an advisory lock by which other
// sessions can identify this one and its sidecar.
func (s *Session) mark() []byte { return wire.Int4(uint32(s.Server.Owner)) }

// inspect finds out whether the client has left state in the session, and so must keep the session after the
// transaction. It sets s.kept and s.temporary, and on the home shard records the client's LISTEN channels. It closes a
// session whose query fails, or that has lost the advisory lock by which it counts against the limit of connections.
func (s *Session) inspect() {
	c := s.client
	defer c.task.Restore(c.task.Shield())
	// The session counts as kept already, so that its loss before the answer disconnects the client.
	s.kept = s.kept || c.tx.effects.Has(bind.SessionState)
	rows, err := c.tx.readback.rows(s, c.tx.readback.state, inspectStatement, s.slot(), s.mark())
	switch {
	case err != nil:
		s.End(err)
	case !wire.IsTrue(rows[0][0]):
		s.End(errors.New("a function has released its slot of the budget"))
	default:
		prepared := wire.IsTrue(rows[0][4])
		c.hasPreparedInSQL = c.hasPreparedInSQL || prepared
		otherState := wire.IsTrue(rows[0][1]) || prepared || s.hasUnnamed
		channels := splitNames(rows[0][3])
		s.kept = otherState || len(channels) > 0
		s.temporary = splitNames(rows[0][2])
		if s.Shard() == c.m.topology().Home() {
			c.listening.Learn(s.Backend, channels, otherState)
		}
	}
}

// keepOrDropState has the client keep the session if the ended transaction has left state there. The exception is a
// session that has only repeated the home shard's DDL. What triggers have left there repeats what the client has on the
// home shard, and none of its statements would release it, so it is removed at once.
func (s *Session) keepOrDropState() {
	repeats := !s.kept && !s.ran && !s.onHome() && s.effects.Has(bind.Alters)
	if s.inspect(); s.kept && repeats && !s.hasUnnamed {
		s.client.discardState(s)
	}
}

// splitNames splits a list of names that zero bytes separate. It returns nil for an empty list.
func splitNames(joined []byte) []string {
	if len(joined) == 0 {
		return nil
	}
	return strings.Split(string(joined), "\x00")
}

// IsUntouchedBy reports whether reset, a statement by which a driver's pool cleans a connection, is known to change
// nothing for this client. The sidecar can then answer it without a server. The result is false while the client holds
// a session, which may have cursors or advisory locks.
func (c *Client) IsUntouchedBy(reset plan.Reset) bool {
	if reset == plan.NoReset || len(c.held) > 0 || c.SessionMode {
		return false
	}
	if tx := c.tx; tx != nil && (!tx.Inert() || tx.Usable() != nil) {
		return false
	}
	switch reset {
	case plan.UnlockAll: // If the path names pg_catalog, a user's function may shadow the built-in one.
		return !slices.Contains(c.dialect.SearchPath, "pg_catalog")
	case plan.UnlistenAll:
		return !c.listening.Listens()
	case plan.ResetAll:
		return c.settings.sql == c.startup.sql || c.settings == c.afterResetAll
	}
	return true
}

// discardState does to a session that the client has kept what DISCARD ALL does. Ringside's own advisory locks stay,
// and so do the shared prepared statements unless the client may have added its own. A session that fails to be cleaned
// is closed. It clears s.kept, but leaves releasing the session to the caller.
func (c *Client) discardState(s *Session) {
	defer c.task.Restore(c.task.Shield())
	s.kept = false
	s.temporary = nil
	s.quiet = true
	s.hasUnnamed = false
	s.unread = false
	sql := resetSettingsSQL + resetRestSQL(s)
	if c.hasPreparedInSQL || s.dirty {
		sql += "deallocate all"
		s.ForgetPrepared()
	}
	if s.Exec(sql) != nil {
		s.Close()
	}
	s.quiet = false
	s.dirty = false
	s.settings = noSettings
}
