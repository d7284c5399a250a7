package pgwire

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
)

// This file keeps what a client has put into a session with that client, and from all others. The engine does not
// interpret statements for that: it asks the session after each transaction that may have changed something.

const resetSettingsSQL = "set session authorization default; reset all; "

// resetRestSQL removes the other things that a client may have left in a session, the values for lastval among them.
func resetRestSQL(be *backend) string {
	return fmt.Sprintf(resetRestFormat, be.session.Slot, be.session.Owner)
}

var resetRestFormat = strings.NewReplacer("$1", "%[1]d", "$2", "%[2]d").Replace(
	"close all; unlisten *; discard temp; discard sequences; " +
		"select " + holdSlotSQL + ", pg_catalog.pg_advisory_unlock_all(), " + retakeSlotSQL + "; ")

// maySet are the effects after which a session's settings are read.
const maySet = bind.ChangesSettings | bind.Opaque

// A session's slot of the budget is an advisory lock, which pg_advisory_unlock_all() would release. So the session
// holds it for the transaction too before such a statement, and takes it again afterwards, with its sidecar's mark.
var (
	holdSlotSQL   = fmt.Sprintf("pg_catalog.pg_try_advisory_xact_lock(%d, $1::pg_catalog.int4)", pgpool.LockSlot)
	retakeSlotSQL = fmt.Sprintf("pg_catalog.pg_try_advisory_lock(%d, $1::pg_catalog.int4) and "+
		"pg_catalog.pg_try_advisory_lock_shared(%d, $2::pg_catalog.int4)", pgpool.LockSlot, pgpool.LockOwner)

	holdSlotStatement   = ownStatement("select " + holdSlotSQL)
	retakeSlotStatement = ownStatement("select " + retakeSlotSQL)
)

// inspectStatement says whether the session has its slot, whether it has state of the client, and the names of its
// temporary relations, with zero bytes between them.
var inspectStatement = ownStatement(fmt.Sprintf(`select %s,
exists (select from pg_catalog.pg_listening_channels())
or exists (select from pg_catalog.pg_cursors where is_holdable)
or exists (select from pg_catalog.pg_prepared_statements where from_sql)
or exists (select from pg_catalog.pg_depend where refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass
	and refobjid = pg_catalog.pg_my_temp_schema())
or exists (select from pg_catalog.pg_locks where locktype = 'advisory' and pid = pg_catalog.pg_backend_pid()
	and (classid, objid::pg_catalog.int8, objsubid) not in ((%d, $1, 2), (%d, $2, 2))),
(select pg_catalog.string_agg(pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8'), pg_catalog.decode('00', 'hex'))
	from pg_catalog.pg_depend d join pg_catalog.pg_class c on c.oid = d.objid
	where d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass and d.refobjid = pg_catalog.pg_my_temp_schema()
		and d.refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass)`,
	retakeSlotSQL, pgpool.LockSlot, pgpool.LockOwner))

// settingsStatement lists what was set in the session, and the settings named in $1, which pg_settings hides.
var settingsStatement = ownStatement(`select pg_catalog.convert_to(pg_catalog.lower(name), 'UTF8'),
pg_catalog.convert_to(setting, 'UTF8') from (
	select name, setting from pg_catalog.pg_settings where source = 'session'
		and name not in ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
	union all
	select name, pg_catalog.current_setting(name, true)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) as b, pg_catalog.convert_from(b, 'UTF8') as name
) s where setting is not null`)

var searchPathStatement = ownStatement(`select pg_catalog.convert_to(pg_catalog.current_setting('search_path'), 'UTF8'),
pg_catalog.convert_to(current_user::pg_catalog.text, 'UTF8')`)

func slotOf(be *backend) []byte { return binary.BigEndian.AppendUint32(nil, uint32(be.session.Slot)) }

func markOf(be *backend) []byte { return binary.BigEndian.AppendUint32(nil, uint32(be.session.Owner)) }

func slotArguments(be *backend) []byte { return appendArguments(nil, slotOf(be)) }

// configure gives a session the settings s, and removes what another client may have left in it. It waits for the
// result, since the client's statement must not run if that fails.
func (w *worker) configure(be *backend, s *settings) error {
	if be.lost != nil {
		return be.lost
	}
	if !be.foreign && cmp.Or(be.settings, noSettings).sql == s.sql {
		be.settings = s
		return nil
	}
	sql := resetSettingsSQL
	if be.foreign {
		sql += resetRestSQL(be)
	}
	be.quiet, be.settings = true, unknownSettings
	err := w.exec(be, sql+s.sql)
	if be.quiet = false; err == nil {
		be.settings, be.dirty, be.foreign = s, be.dirty && !be.foreign, false
	}
	return err
}

// inspect finds out whether the client must keep a session. One that cannot tell, or has lost its slot, is closed.
func (w *worker) inspect(be *backend) {
	defer w.shield()()
	be.kept = be.kept || w.c.tx.effects.Has(bind.SessionState) // so that losing it disconnects the client
	rows, err := w.fetch(be, inspectStatement, slotOf(be), markOf(be))
	switch {
	case err != nil:
		be.end(err)
	case !isTrue(rows[0][0]):
		be.end(errors.New("a function has released its slot of the budget"))
	default:
		be.kept, be.temporary = isTrue(rows[0][1]), nil
		if names := rows[0][2]; len(names) > 0 {
			be.temporary = strings.Split(string(names), "\x00")
		}
	}
}

func isTrue(value []byte) bool { return len(value) == 1 && value[0] == 1 }

// discardState does to a kept session what DISCARD ALL does, except that the slot and the shared statements stay.
func (w *worker) discardState(be *backend) {
	defer w.shield()()
	be.kept, be.temporary, be.quiet = false, nil, true
	sql := resetSettingsSQL + resetRestSQL(be)
	if w.c.hasPreparedInSQL || be.dirty {
		sql += "deallocate all"
		be.prepared.dropAll()
	}
	if w.exec(be, sql) != nil {
		be.Close()
	}
	be.quiet, be.dirty, be.settings = false, false, noSettings
}

// readSettings makes the settings of a session the client's. If that fails, the client is disconnected: it would go on
// under settings that it has not chosen.
func (w *worker) readSettings(be *backend) {
	defer w.shield()()
	if be.lost != nil && w.c.tx.open() {
		return // the transaction is rolled back, or the client is told that it may not be
	}
	if err := w.adoptSettings(be); err != nil {
		w.c.disconnect(refuse(stateConnectionFailure, "Connect again.", "the settings could not be read: %v", err))
		return
	}
	w.c.tx.settingsRead = true
}

func (w *worker) adoptSettings(be *backend) error {
	c := w.c
	hidden := append([]string{role, sessionAuthorization}, c.tx.settings...)
	hidden = append(hidden, slices.DeleteFunc(slices.Collect(maps.Keys(c.settings.values)), func(name string) bool {
		return !isCustom(name)
	})...)
	rows, err := w.fetch(be, settingsStatement, binaryArray(oidBytea, hidden))
	if err != nil {
		return err
	}
	inSession := map[string]string{}
	for _, row := range rows {
		name, value := string(row[0]), string(row[1])
		isDefault := name == role && value == "none" || name == sessionAuthorization && value == c.user
		if !isDefault && !strings.HasPrefix(name, "ringside.") {
			inSession[name] = value
		}
	}
	s := newSettings(afterReset(inSession, c.startup.values))
	if !maps.Equal(s.values, inSession) {
		if err := w.exec(be, s.sql); err != nil {
			return err
		}
	}
	if s.reported = be.parameters(); s.sql == c.settings.sql {
		s = c.settings
	} else if s.dialect, err = w.fetchDialect(be); err != nil {
		return err
	}
	c.settings, be.settings = s, s
	return nil
}

func (w *worker) fetchDialect(be *backend) (d dialect, err error) {
	rows, err := w.fetch(be, searchPathStatement)
	if err != nil {
		return d, err
	}
	for name, value := range be.session.Parameters {
		d.follow(name, value)
	}
	d.session.SearchPath, d.asOf = searchPathOf(rows[0]), be.connected
	return d, nil
}

func searchPathOf(row [][]byte) []string {
	return bind.ParseSearchPath(string(row[0]), string(row[1]))
}

// readSearchPath follows a change of the search path within a transaction. It sends no Sync, which would end an
// implicit one.
func (w *worker) readSearchPath(be *backend) error {
	be.run(searchPathStatement, noArguments, collect)
	if err := w.await(be); err != nil {
		return err
	}
	w.c.dialect.session.SearchPath, w.c.tx.pathStale = searchPathOf(be.takeLastRow()), false
	return nil
}
