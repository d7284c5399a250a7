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

// maxSetNames bounds the custom settings of a client.
const maxSetNames = 256

// settingsStatement lists what was set in the session, and the settings named in $1, which pg_settings hides. It
// leaves out one that a SECURITY DEFINER function has set back, and that the client could not set in its next session.
var settingsStatement = wire.Own(`select pg_catalog.convert_to(pg_catalog.lower(name), 'UTF8'),
pg_catalog.convert_to(setting, 'UTF8') from (
	select name, setting from pg_catalog.pg_settings where source = 'session'
		and name not in ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
		and (context = 'user' or setting <> reset_val or pg_catalog.has_parameter_privilege(session_user, name, 'set'))
	union all
	select name, pg_catalog.current_setting(name, true)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) as b, pg_catalog.convert_from(b, 'UTF8') as name
) s where setting is not null`)

// searchPathStatement also returns the modes of a transaction that names none.
var searchPathStatement = wire.Own(`select pg_catalog.convert_to(pg_catalog.current_setting('search_path'), 'UTF8'),
pg_catalog.convert_to(current_user::pg_catalog.text, 'UTF8'),
pg_catalog.current_setting('default_transaction_isolation'),
pg_catalog.current_setting('default_transaction_read_only')`)

// settingsChange follows what the statements of a transaction do to the client's settings.
type settingsChange struct {
	custom       []string // the custom settings that they may have set for the session
	lockTimeout  bool     // they have set lock_timeout
	pathChanged  bool     // they may have changed the search path
	pathStale    bool     // since the sidecar last read it
	modesChanged bool     // they may have changed the defaults of transactions
	read         bool     // the settings were read from the session, after the transaction's end
	resetsAll    bool     // they have run RESET ALL
	undone       bool     // the transaction is known to be rolled back
	literals     literalRules
	// namesOwnSchema says that they may have put the schema ringside into the search path.
	namesOwnSchema bool
	// beforeRecall has the client's settings from before the first that Recall has changed in its block, until the block
	// commits. Otherwise it is nil.
	beforeRecall *settings

	missing    []string          // names in them that the schema lacks
	ranNewCode bool              // one has followed DDL of the transaction
	final      map[string]string // see noteFinalSettings

	unrecorded    bool              // they may have changed settings in a way that the prelude lacks
	carried       []string          // custom settings that such statements have named
	carriedValues map[string]string // the settings as the prelude has them since
}

// note takes the settings that a statement names. lasts says that it sets them for the session.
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

// noteName takes a setting that changes for the transaction at least.
func (c *settingsChange) noteName(name string) {
	c.literals.note(name)
	if changesSearchPath(name) {
		c.pathChanged = true
		c.pathStale = true
	}
	c.lockTimeout = c.lockTimeout || name == lockTimeout
	c.modesChanged = c.modesChanged || changesModes(name)
}

// noteUnrecorded notes that a statement which the prelude cannot repeat may change settings, such as the named ones.
func (c *settingsChange) noteUnrecorded(names []string) {
	c.unrecorded = true
	for _, name := range names {
		if isCustom(name) && len(c.carried) < maxSetNames && !slices.Contains(c.carried, name) {
			c.carried = append(c.carried, strings.Clone(name))
		}
	}
}

// carrySettings adds to the prelude what a function may have set in the current session. Otherwise a tenant that it
// has set for row security would hold on one shard only.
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
	// A setting that is as the client has it is left out at first: a role that is set may lack the right to set it.
	sql := setSQL(values, true, func(name string) bool {
		was, known := change.carriedValues[name]
		if !known {
			was = tx.c.settings.values[name]
		}
		return values[name] != was && !(name == role && values[name] == "none" && was == "") &&
			!strings.HasPrefix(name, "ringside.")
	})
	if change.unrecorded, change.carriedValues = false, values; sql != "" {
		tx.record(ownStep(sql), wire.NoArguments)
	}
	return nil
}

// readSearchPath follows a change of the search path within a transaction. It sends no Sync, which would end an
// implicit one.
func (tx *Transaction) readSearchPath() error {
	if tx.current == nil { // the change was held back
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

// readSettings makes the settings of a session the client's. If that fails, the client is disconnected: it would go on
// under settings that it has not chosen.
func (tx *Transaction) readSettings(s *Session) {
	c := tx.c
	defer c.task.Restore(c.task.Shield())
	if s.Lost() != nil && tx.open() && !tx.survey.due {
		return // the transaction is rolled back, or the client is told that it may not be
	}
	if err := c.adoptSettings(s); err != nil {
		c.front.Disconnect(
			sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.", "the settings could not be read: %v", err))
		return
	}
	tx.settings.read = true
	if tx.effects == bind.ChangesSettings && !tx.settings.undone && tx.prelude.endsWithResetAll() {
		c.asReset = c.settings
	}
}

// hiddenSettings returns the argument of settingsStatement for all that the client may have.
func (tx *Transaction) hiddenSettings() []byte {
	hidden := append([]string{role, sessionAuthorization}, tx.settings.custom...)
	for name := range tx.c.settings.values {
		if isCustom(name) {
			hidden = append(hidden, name)
		}
	}
	return wire.Array(wire.OIDBytea, hidden)
}

func (c *Client) adoptSettings(s *Session) error {
	values, err := c.settingsIn(s)
	if err != nil {
		return err
	}
	old := c.settings
	next := newSettings(values)
	survey := &c.tx.survey
	next.reported = s.parameters()
	changed := func(name string) bool { return next.values[name] != old.values[name] }
	switch {
	case next.sql == old.sql:
		next = old
	case changed(searchPath) || changed(role) || changed(sessionAuthorization) ||
		changed("default_transaction_isolation") || changed("default_transaction_read_only"):
		rows, err := survey.rows(s, survey.dialect, searchPathStatement)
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

// settingsIn returns the client's settings after its transaction in s. It gives s those that RESET has taken too far.
func (c *Client) settingsIn(s *Session) (map[string]string, error) {
	survey := &c.tx.survey
	if survey.only != "" && survey.answers(s, survey.settings) {
		values := map[string]string{}
		maps.Copy(values, c.settings.values)
		values[survey.only] = string(survey.settings.Rows[0][1])
		return values, nil
	}
	rows, err := survey.rows(s, survey.settings, settingsStatement, c.tx.hiddenSettings())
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
	survey.dialect = nil
	if c.tx.settings.final != nil && !s.hasUnnamed { // another session may have reset a setting
		return values, s.Exec(resetSettingsSQL + newSettings(values).sql)
	}
	return values, s.Exec(newSettings(values).sql)
}

// valuesOf takes the rows of settingsStatement.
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

// fetchDefaults finds no timeouts if an operator has revoked the right to read the catalogs.
func (s *Session) fetchDefaults() (dialect, timeouts, error) {
	path := s.Ask(searchPathStatement)
	limits := s.Ask(defaultTimeoutsStatement, []byte(s.User))
	if err := s.Settle(); err != nil && (!path.Done || sqlerr.StateOf(err) != sqlerr.NoPrivilege) {
		return dialect{}, timeouts{}, err
	}
	return s.dialectOf(path.Rows[0]), defaultTimeouts(limits.Rows, &s.m.cfg), nil
}

// dialectOf takes the row of searchPathStatement.
func (s *Session) dialectOf(row [][]byte) dialect {
	modes := plan.Modes{Isolation: plan.IsolationOf(string(row[2])), Access: plan.AccessOf(string(row[3]))}
	return s.dialectWith(searchPathOf(row), modes, s.Connected)
}

// dialectWith completes a search path and modes with what the session has reported.
func (s *Session) dialectWith(path []string, modes plan.Modes, asOf time.Time) (d dialect) {
	for name, value := range s.Server.Parameters {
		d.follow(name, value)
	}
	d.SearchPath = path
	d.modes = modes
	d.asOf = asOf
	return d
}

func searchPathOf(row [][]byte) []string { return bind.ParseSearchPath(string(row[0]), string(row[1])) }
