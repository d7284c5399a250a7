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

// This file keeps what a client has put into a session with that client, and from all others. The sidecar does not
// interpret statements for that: it asks the session after each transaction that may have changed something.

// maySet are the effects after which a session's settings are read.
const maySet = bind.ChangesSettings | bind.Opaque

// A session's slot of the budget is an advisory lock, which pg_advisory_unlock_all() would release. So the session
// holds it for the transaction too before such a statement, and takes it again afterwards, with its sidecar's mark.
var (
	holdSlotSQL   = fmt.Sprintf("pg_catalog.pg_try_advisory_xact_lock(%d, $1::pg_catalog.int4)", pgpool.LockSlot)
	retakeSlotSQL = fmt.Sprintf("pg_catalog.pg_try_advisory_lock(%d, $1::pg_catalog.int4) and "+
		"pg_catalog.pg_try_advisory_lock_shared(%d, $2::pg_catalog.int4)", pgpool.LockSlot, pgpool.LockOwner)

	holdSlotStatement   = wire.Own("select " + holdSlotSQL)
	retakeSlotStatement = wire.Own("select " + retakeSlotSQL)
)

// inspectStatement says whether the session has its slot, whether it has state of the client other than channels, and
// the names of its temporary relations and of its channels, with zero bytes between them.
var inspectStatement = wire.Own(fmt.Sprintf(`select %s,
exists (select from pg_catalog.pg_cursors where is_holdable)
or exists (select from pg_catalog.pg_prepared_statements where from_sql)
or exists (`+pgcatalog.TemporaryObjectsSQL+`)
or exists (select from pg_catalog.pg_locks where locktype = 'advisory' and pid = pg_catalog.pg_backend_pid()
	and (classid, objid::pg_catalog.int8, objsubid) not in ((%d, $1, 2), (%d, $2, 2))),
(select pg_catalog.string_agg(pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8'), pg_catalog.decode('00', 'hex'))
	`+pgcatalog.TemporaryRelationsSQL+`),
(select pg_catalog.string_agg(pg_catalog.convert_to(c, pg_catalog.pg_client_encoding()), pg_catalog.decode('00', 'hex'))
	from pg_catalog.pg_listening_channels() c)`,
	retakeSlotSQL, pgpool.LockSlot, pgpool.LockOwner))

func (s *Session) slot() []byte { return wire.Int4(uint32(s.Server.Slot)) }

func (s *Session) mark() []byte { return wire.Int4(uint32(s.Server.Owner)) }

// inspect finds out whether the client must keep a session. One that cannot tell, or has lost its slot, is closed.
func (s *Session) inspect() {
	c := s.client
	defer c.task.Restore(c.task.Shield())
	s.kept = s.kept || c.tx.effects.Has(bind.SessionState) // so that losing it disconnects the client
	rows, err := c.tx.survey.rows(s, c.tx.survey.state, inspectStatement, s.slot(), s.mark())
	switch {
	case err != nil:
		s.End(err)
	case !wire.IsTrue(rows[0][0]):
		s.End(errors.New("a function has released its slot of the budget"))
	default:
		otherState := wire.IsTrue(rows[0][1]) || s.hasUnnamed
		channels := splitNames(rows[0][3])
		s.kept, s.temporary = otherState || len(channels) > 0, splitNames(rows[0][2])
		if s.Shard() == c.m.topology().Home() {
			c.listening.Learn(s.Backend, channels, otherState)
		}
	}
}

func splitNames(joined []byte) []string {
	if len(joined) == 0 {
		return nil
	}
	return strings.Split(string(joined), "\x00")
}

// IsUntouchedBy reports whether a statement of a pool's reset would change nothing. A client that has no session has no
// cursor or advisory lock.
func (c *Client) IsUntouchedBy(reset plan.Reset) bool {
	if reset == plan.NoReset || len(c.held) > 0 || c.SessionMode {
		return false
	}
	if tx := c.tx; tx != nil && (!tx.Inert() || tx.Usable() != nil) {
		return false
	}
	switch reset {
	case plan.UnlockAll: // a function of that name may come before the built-in one
		return !slices.Contains(c.dialect.SearchPath, "pg_catalog")
	case plan.UnlistenAll:
		return !c.listening.Listens()
	case plan.ResetAll:
		return c.settings.sql == c.startup.sql || c.settings == c.asReset
	}
	return true
}

// discardState does to a kept session what DISCARD ALL does, except that the slot and the shared statements stay.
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
