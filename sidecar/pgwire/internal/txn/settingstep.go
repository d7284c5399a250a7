package txn

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// settable lists the built-in settings whose SET the sidecar may answer from a cached outcome, besides the planner's
// enable_ flags. Any role may set them, no value names an object that must exist, and none changes by itself. So no
// GRANT, REVOKE or DROP alters what a server says. The two settings of dumpHeader are left out, and so are the timeouts
// that can end a pooled session.
var settable = []string{
	applicationName, "array_nulls", "backslash_quote", "bytea_output", clientEncoding, "client_min_messages",
	"cursor_tuple_fraction", "datestyle", "default_transaction_deferrable", "default_transaction_isolation",
	"default_transaction_read_only", "effective_cache_size", "escape_string_warning", "extra_float_digits",
	"from_collapse_limit", "geqo", timeoutNames[idleInTransaction], "intervalstyle", "jit", "join_collapse_limit",
	"lc_monetary", "lc_numeric", "lc_time", lockTimeout, "maintenance_work_mem", "max_parallel_workers_per_gather",
	"plan_cache_mode", "random_page_cost", "row_security", searchPath, "seq_page_cost", conformingStrings,
	"statement_timeout", "synchronous_commit", "timezone", "transform_null_equals", "work_mem", "xmlbinary",
}

// fixedSettings lists the settings that only a restart of the server can change.
var fixedSettings = []string{
	"block_size", "integer_datetimes", "lc_collate", "lc_ctype", "max_identifier_length", "max_index_keys",
	"server_encoding", "server_version", "server_version_num",
}

// isSettable reports whether name is a built-in setting whose SET the sidecar may answer from a cached outcome.
func isSettable(name string) bool {
	return slices.Contains(settable, name) || strings.HasPrefix(name, "enable_") && !isCustom(name)
}

// settingStep is one execution of a statement that only sets, resets or shows settings of the session: SET, RESET, SHOW
// or a SELECT of set_config.
type settingStep struct {
	// given has the settings that the statement names, with the values that it gives them.
	given []plan.Setting
	// shows is true if the statement is SHOW.
	shows bool
	// resets is true if the statement resets its settings, as RESET does.
	resets bool
	// startup has the client's start-up settings, to which a reset goes back.
	startup *settings
}

// stepOf describes the execution of st with params, where st sets or shows settings of the session. It reports false if
// the statement's values are not certain, or if the statement has a comment that names a shard or key.
func (c *Client) stepOf(st *exec.Statement, params *bind.Params) (settingStep, bool) {
	form := st.Plan.Session
	hint := st.Scanned.Hint
	step := settingStep{shows: form.Shows, resets: st.Plan.Resets, startup: c.startup}
	step.given = form.Read(&st.Scanned, params, c.allUTF8())
	return step, step.given != nil && hint.Shard == nil && hint.Key == nil
}

// names returns the names of the settings that the statement sets or shows. For RESET ALL these are all names in
// before, the settings that the session had.
func (p settingStep) names(before *settings) (names []string) {
	for _, s := range p.given {
		if s.Name == plan.AnySetting {
			return slices.Collect(maps.Keys(before.values))
		}
		names = append(names, s.Name)
	}
	return names
}

// isPredictable reports whether a server answers the statement alike in each session of the role that has the settings
// before, so that the answer can be cached. alone is true if the statement is a whole transaction.
func (p settingStep) isPredictable(before *settings, alone bool) bool {
	names := p.names(before)
	if p.shows {
		return isSettable(names[0]) || slices.Contains(fixedSettings, names[0]) || alone && names[0] == "transaction_isolation"
	}
	needsServer := func(name string) bool {
		return !isSettable(name) && !isCustom(name) || strings.HasPrefix(name, "ringside.")
	}
	// A new client_encoding would change how the other columns of the statement's row are encoded.
	recodesOthers := len(p.given) > 1 && slices.Contains(names, clientEncoding)
	fits := len(before.values)+len(p.given) <= maxSetNames
	mayCallUsers := p.given[0].Set == "" && slices.Index(before.dialect.SearchPath, "pg_catalog") > 0
	return fits && !recodesOthers && !mayCallUsers && !slices.ContainsFunc(names, needsServer)
}

// key returns a cache key that is equal for statements which do the same, whatever their comments say.
func (p settingStep) key() string {
	var key []byte
	for _, s := range p.given {
		key = strconv.AppendBool(key, s.Set != "")
		key = strconv.AppendQuote(key, s.Name)
		key = strconv.AppendQuote(key, s.Value)
	}
	if p.resets {
		key = append(key, p.startup.sql...)
	}
	return string(key)
}

var (
	// showStatement returns the value of the setting $1, as SHOW would.
	showStatement = wire.Own("select pg_catalog.current_setting($1)")
	// setSessionStatement gives the setting $1 the value $2 for the session.
	setSessionStatement = wire.Own("select pg_catalog.set_config($1, $2, false)")
	// placeholderStatement returns whether the custom setting $1 is an application's own. One that a library defines
	// may need a privilege.
	placeholderStatement = wire.Own(
		"select 'NO_SHOW_ALL' operator(pg_catalog.=) any (pg_catalog.pg_settings_get_flags($1))")
)

// try runs the statement in s, whose present settings are before. learnt has the server's answer and the resulting
// settings. It is nil if the server has sent an error or a notice, which the client must get by running its own
// statement. general is true if learnt may be cached for other clients. A SET or RESET stays in force in s, and
// s.settings records that.
func (p settingStep) try(s *Session, before *settings) (learnt *outcome, general bool) {
	learnt = s.newOutcome()
	s.noticed = false
	columns := p.send(s)
	var read readings
	if !p.shows {
		read = p.askReadings(s, before)
		s.settings = unknownSettings
	}
	if s.Settle() != nil || s.noticed {
		return nil, false
	}
	learnt.shown = make([]string, len(columns))
	for i, column := range columns {
		learnt.shown[i] = string(column.Rows[0][0])
	}
	if p.shows {
		return learnt, true
	}
	after := newSettings(p.valuesAfter(before, read.values))
	after.dialect = s.dialectOf(read.dialect.Rows[0])
	after.reported = s.parameters()
	s.settings = after
	learnt.after = after
	ofLibrary := func(placeholder *backend.Answer) bool { return !wire.IsTrue(placeholder.Rows[0][0]) }
	return learnt, !slices.ContainsFunc(read.placeholders, ofLibrary)
}

// send sends s the equivalent of the statement without waiting. It returns a pending answer for each column of the
// statement's result.
func (p settingStep) send(s *Session) (columns []*backend.Answer) {
	switch first := p.given[0]; {
	case p.shows:
		return []*backend.Answer{s.Ask(showStatement, []byte(first.Name))}
	case first.Set != "":
		s.Post(&wire.Statement{SQL: []byte(first.Set)}, wire.NoArguments)
		return nil
	}
	for _, call := range p.given {
		columns = append(columns, s.Ask(setSessionStatement, []byte(call.Name), []byte(call.Value)))
	}
	return columns
}

// readings has the pending answers to the queries that read back what a statement has set.
type readings struct {
	// values maps the name of each setting to the answer that has its new value.
	values map[string]*backend.Answer
	// placeholders has an answer for each custom setting, which is true if the setting is an application's own and not
	// a library's.
	placeholders []*backend.Answer
	// dialect is the answer that has the search path, the role and the default modes of transactions.
	dialect *backend.Answer
}

// askReadings sends, without waiting, the queries that read the values which the statement has set in s. before has the
// settings that s had ahead of the statement. If the statement is a RESET, it first sets the client's start-up values
// of those settings again. Call it once the statement has been sent.
func (p settingStep) askReadings(s *Session, before *settings) readings {
	names := p.names(before)
	restore := setSQL(p.startup.values, false, func(name string) bool { return p.resets && slices.Contains(names, name) })
	if restore != "" {
		s.Post(&wire.Statement{SQL: []byte(restore)}, wire.NoArguments)
	}
	r := readings{values: map[string]*backend.Answer{}}
	for _, name := range names {
		r.values[name] = s.Ask(settingStatement, []byte(name))
		if isCustom(name) {
			r.placeholders = append(r.placeholders, s.Ask(placeholderStatement, []byte(name)))
		}
	}
	r.dialect = s.Ask(searchPathStatement)
	return r
}

// valuesAfter returns the values of all the client's settings after the statement, by name. before has the earlier
// settings, and read has the server's answer for each setting that the statement names.
func (p settingStep) valuesAfter(before *settings, read map[string]*backend.Answer) map[string]string {
	values := map[string]string{}
	maps.Copy(values, before.values)
	for name, answer := range read {
		switch atStartup, had := p.startup.values[name]; {
		case p.resets && had:
			values[name] = atStartup
		case p.resets && !isCustom(name): // A custom setting still exists after RESET.
			delete(values, name)
		default:
			values[name] = string(answer.Rows[0][1])
		}
	}
	return values
}
