package txn

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// maxSetNames is the largest number of settings that a client can have before further custom ones are refused.
const maxSetNames = 256

// settingsStatement returns the name and the value of each setting that was set in the session. It also returns the
// settings named in $1, which pg_settings hides. It leaves out a setting that a SECURITY DEFINER function has set back,
// and that the client could not set in its next session.
var settingsStatement = wire.Own(`select pg_catalog.convert_to(pg_catalog.lower(name), 'UTF8'),
pg_catalog.convert_to(setting, 'UTF8') from (
	select name, setting from pg_catalog.pg_settings where source = 'session'
		and name not in ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
		and (context = 'user' or setting <> reset_val or pg_catalog.has_parameter_privilege(session_user, name, 'set'))
	union all
	select name, pg_catalog.current_setting(name, true)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) as b, pg_catalog.convert_from(b, 'UTF8') as name
) s where setting is not null`)

// searchPathStatement returns one row with the session's search path, its current role, its default isolation level,
// and whether transactions are read-only by default.
var searchPathStatement = wire.Own(`select pg_catalog.convert_to(pg_catalog.current_setting('search_path'), 'UTF8'),
pg_catalog.convert_to(current_user::pg_catalog.text, 'UTF8'),
pg_catalog.current_setting('default_transaction_isolation'),
pg_catalog.current_setting('default_transaction_read_only')`)

// settingsChange records what the statements of a transaction do to the client's settings.
type settingsChange struct {
	// custom has the names of the custom settings that the transaction may have set for the whole session.
	custom []string
	// pathChanged is true if a statement of the transaction may have changed the search path.
	pathChanged bool
	// pathStale is true if the search path may have changed since the sidecar last read it.
	pathStale bool
	// modesChanged is true if the transaction may have changed a default_transaction_ setting.
	modesChanged bool
	// read is true once the sidecar has read the client's settings from the session, after the transaction's end.
	read bool
	// resetsAll is true if the transaction has run RESET ALL, and has not rolled back to a savepoint since.
	resetsAll bool
	// undone is true if the transaction is known to be rolled back, and its changes of settings with it.
	undone bool
	// literals tracks the transaction's changes to the settings that decide how a server reads literals.
	literals literalRules
	// namesOwnSchema is true if the transaction may have put the SQL schema "ringside", which has ringside's own
	// objects, into the search path. An unqualified name may then mean one of those objects.
	namesOwnSchema bool
	// beforeRecall has the settings that the client gets back if its transaction block does not commit. They are saved
	// when the sidecar first answers a SET in the block without a server. It is nil before that, and after the commit.
	beforeRecall *settings

	// missing has the names that the transaction's statements use and the sidecar's copy of the system catalogs lacks.
	// They may stand for new functions or views that change settings. Names known to be temporary tables, new tables or
	// absent after a reload are left out.
	missing []string
	// ranNewCode is true if a statement has run after DDL of the same transaction that may have added functions or
	// triggers.
	ranNewCode bool
	// final maps the names of settings to the values that the transaction had just before its commit. It is nil unless
	// several sessions have changed settings, which must then be merged.
	final map[string]string

	// unrecorded is true if a statement may have changed settings in a way that other sessions cannot replay, as by a
	// function. carrySettings must then read the settings before another session is used, and clears the field.
	unrecorded bool
	// carried has the names of the custom settings that statements which cannot be replayed may have set. Their values
	// are copied to the transaction's other sessions.
	carried []string
	// carriedValues maps the names of settings to the values that were last read for the transaction's other sessions.
	// It is nil if none were read yet.
	carriedValues map[string]string
}

// note records the names of the settings that a statement changes. lasts is true if the change is for the session, and
// not only for the transaction. have are the client's present settings. It fails if a new custom setting for the
// session would give the client more than maxSetNames settings.
func (c *settingsChange) note(names []string, lasts bool, have *settings) error {
	for _, name := range names {
		c.noteName(name)
		if !lasts || !isCustom(name) || slices.Contains(c.custom, name) {
			continue
		}
		if _, has := have.values[name]; !has && len(c.custom)+len(have.values) >= maxSetNames {
			return sqlerr.Refuse(sqlerr.LimitExceeded, "Use SET LOCAL.", "a client can have at most %d settings", maxSetNames)
		}
		c.custom = append(c.custom, strings.Clone(name))
	}
	return nil
}

// noteName records that the named setting changes, for the transaction at least.
func (c *settingsChange) noteName(name string) {
	c.literals.note(name)
	if changesSearchPath(name) {
		c.pathChanged = true
		c.pathStale = true
	}
	c.modesChanged = c.modesChanged || changesModes(name)
}

// noteUnrecorded records that a statement which cannot be replayed in other sessions may change settings, such as the
// named ones.
func (c *settingsChange) noteUnrecorded(names []string) {
	c.unrecorded = true
	for _, name := range names {
		if isCustom(name) && len(c.carried) < maxSetNames && !slices.Contains(c.carried, name) {
			c.carried = append(c.carried, strings.Clone(name))
		}
	}
}

// carrySettings reads what a function may have set in the current session, and adds a statement that sets the same to
// those that the other sessions replay. Otherwise a tenant that the function has set for row security would hold on one
// shard only. It acts only in a transaction block on a cluster with several shards, and if tx.settings.unrecorded is
// true. It then fails if a function may have computed the name of a setting.
func (tx *Transaction) carrySettings() error {
	change := &tx.settings
	t := tx.m.topology()
	if !change.unrecorded || tx.current == nil || !tx.open() || len(t.Shards) == 1 {
		return nil
	}
	if tx.effects.Has(bind.UnnamedSettings) {
		return sqlerr.Refuse(sqlerr.NotSupported, "Let the function name its settings by literals, or send SET.",
			"a function may have changed a setting whose name it computes, which cannot be given to another shard")
	}
	names := append([]string{role}, change.carried...)
	if schema := cmp.Or(tx.m.Schemas.Current(t), tx.schema); schema != nil {
		names = append(names, schema.Settings()...)
	}
	rows, err := tx.current.Fetch(settingsStatement, wire.Array(wire.OIDBytea, names))
	if err != nil {
		return err
	}
	values := map[string]string{}
	for _, row := range rows {
		values[string(row[0])] = string(row[1])
	}
	// A setting that still has the client's value is left out, since the present role may lack the right to set it.
	sql := setSQL(values, true, func(name string) bool {
		was, known := change.carriedValues[name]
		if !known {
			was = tx.c.settings.values[name]
		}
		return values[name] != was && !(name == role && values[name] == "none" && was == "") &&
			!strings.HasPrefix(name, "ringside.")
	})
	change.unrecorded = false
	change.carriedValues = values
	if sql != "" {
		tx.record(ownStep(sql), wire.NoArguments)
	}
	return nil
}

// readSearchPath reads the search path from the transaction's session and stores it in the client, after the
// transaction may have changed it. It takes a session if there is none, and waits for the answer. It sends no Sync,
// which would end an implicit transaction.
func (tx *Transaction) readSearchPath() error {
	if tx.current == nil { // No session has run the change yet.
		if _, err := tx.AttachAnywhere(); err != nil {
			return err
		}
	}
	tx.current.Run(searchPathStatement, wire.NoArguments, backend.Collect)
	if err := tx.current.Await(); err != nil {
		return err
	}
	tx.c.dialect.SearchPath = searchPathOf(tx.current.TakeLastRow())
	tx.settings.pathStale = false
	return nil
}

// readSettings reads the settings of s after the transaction's end, and makes them the client's. If that fails, it
// disconnects the client, which would otherwise go on under settings that it has not chosen. It does nothing if s was
// lost before a transaction block was known to have ended.
func (tx *Transaction) readSettings(s *Session) {
	c := tx.c
	defer c.task.Restore(c.task.Shield())
	if s.Lost() != nil && tx.open() && !tx.readback.afterEnd {
		return // Either the transaction is rolled back, or the client is told that its outcome is unknown.
	}
	if err := c.adoptSettings(s); err != nil {
		c.front.Disconnect(
			sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.", "the settings could not be read: %v", err))
		return
	}
	tx.settings.read = true
	if tx.effects == bind.ChangesSettings && !tx.settings.undone && tx.replayed.endsWithResetAll() {
		c.afterResetAll = c.settings
	}
}

// hiddenSettings returns the encoded array of the names that pg_settings hides and the client may have set: the role,
// the session authorization and the custom settings. It is the argument of settingsStatement.
func (tx *Transaction) hiddenSettings() []byte {
	hidden := append([]string{role, sessionAuthorization}, tx.settings.custom...)
	for name := range tx.c.settings.values {
		if isCustom(name) {
			hidden = append(hidden, name)
		}
	}
	return wire.Array(wire.OIDBytea, hidden)
}

// adoptSettings makes the settings that s has after the transaction the client's own, together with the search path and
// the string syntax that follow from them.
func (c *Client) adoptSettings(s *Session) error {
	values, err := c.settingsIn(s)
	if err != nil {
		return err
	}
	old := c.settings
	next := newSettings(values)
	queries := &c.tx.readback
	next.reported = s.parameters()
	changed := func(name string) bool { return next.values[name] != old.values[name] }
	switch {
	case next.sql == old.sql:
		next = old
	case changed(searchPath) || changed(role) || changed(sessionAuthorization) ||
		changed("default_transaction_isolation") || changed("default_transaction_read_only"):
		rows, err := queries.rows(s, queries.dialect, searchPathStatement)
		if err != nil {
			return err
		}
		next.dialect = s.dialectOf(rows[0])
	default:
		next.dialect = s.dialectWith(old.dialect.SearchPath, old.dialect.modes, old.dialect.asOf)
	}
	c.settings = next
	s.settings = next
	return nil
}

// settingsIn returns the values of the client's settings, by name, after its transaction has ended in s. They include
// what code has set in the transaction's other sessions. If s differs from these values, as when RESET has gone back
// beyond the client's start-up values, settingsIn also corrects s.
func (c *Client) settingsIn(s *Session) (map[string]string, error) {
	queries := &c.tx.readback
	if queries.onlySetting != "" && queries.answers(s, queries.settings) {
		values := map[string]string{}
		maps.Copy(values, c.settings.values)
		values[queries.onlySetting] = string(queries.settings.Rows[0][1])
		return values, nil
	}
	rows, err := queries.rows(s, queries.settings, settingsStatement, c.tx.hiddenSettings())
	if err != nil {
		return nil, err
	}
	inSession := c.valuesOf(rows)
	merged, err := c.tx.mergeOthers(inSession)
	if err != nil {
		return nil, err
	}
	values := afterReset(merged, c.startup.values)
	if maps.Equal(values, inSession) {
		return values, nil
	}
	queries.dialect = nil
	if c.tx.settings.final != nil && !s.hasUnnamed { // Another session may have reset a setting.
		return values, s.Exec(resetSettingsSQL + newSettings(values).sql)
	}
	return values, s.Exec(newSettings(values).sql)
}

// valuesOf turns rows, each with the name and the value of a session's setting, into a map from name to value. It
// leaves out ringside's own settings, and a role or session authorization that has its default.
func (c *Client) valuesOf(rows [][][]byte) map[string]string {
	values := map[string]string{}
	for _, row := range rows {
		name := string(row[0])
		value := string(row[1])
		isDefault := name == role && value == "none" || name == sessionAuthorization && value == c.User
		if !isDefault && !strings.HasPrefix(name, "ringside.") {
			values[name] = value
		}
	}
	return values
}

// fetchDefaults asks the session for the settings by which SQL is read, such as the search path, and for its role's
// default timeouts. It finds no timeouts if an administrator has revoked the right to read the system catalogs.
func (s *Session) fetchDefaults() (dialect, timeouts, error) {
	path := s.Ask(searchPathStatement)
	limits := s.Ask(defaultTimeoutsStatement, []byte(s.User))
	if err := s.Settle(); err != nil && (!path.Done || sqlerr.StateOf(err) != sqlerr.NoPrivilege) {
		return dialect{}, timeouts{}, err
	}
	return s.dialectOf(path.Rows[0]), defaultTimeouts(limits.Rows, &s.m.cfg), nil
}

// dialectOf returns the settings by which the session reads SQL and resolves names. row is the session's result of
// searchPathStatement: its search path, its role, and its default isolation level and access mode.
func (s *Session) dialectOf(row [][]byte) dialect {
	modes := plan.Modes{Isolation: plan.IsolationOf(string(row[2])), Access: plan.AccessOf(string(row[3]))}
	return s.dialectWith(searchPathOf(row), modes, s.Connected)
}

// dialectWith returns the settings by which SQL is read. The encoding and the string syntax are those that the session
// has reported. path is the search path, modes are the default isolation level and access mode, and asOf is when the
// session was opened from which those two were read.
func (s *Session) dialectWith(path []string, modes plan.Modes, asOf time.Time) (d dialect) {
	for name, value := range s.Server.Parameters {
		d.follow(name, value)
	}
	d.SearchPath = path
	d.modes = modes
	d.asOf = asOf
	return d
}

// searchPathOf returns the schemas of the search path in a row of searchPathStatement, with $user resolved.
func searchPathOf(row [][]byte) []string { return bind.ParseSearchPath(string(row[0]), string(row[1])) }
