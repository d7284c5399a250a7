package txn

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// The names of the PostgreSQL settings that the sidecar treats specially.
const (
	applicationName      = "application_name"
	clientEncoding       = "client_encoding"
	conformingStrings    = "standard_conforming_strings"
	lockTimeout          = "lock_timeout"
	role                 = "role"
	searchPath           = "search_path"
	sessionAuthorization = "session_authorization"
)

// changesSearchPath reports whether a change of the named setting may change which schemas are searched. A change of
// the role may, since $user follows the role.
func changesSearchPath(name string) bool {
	return name == searchPath || name == role || name == sessionAuthorization || name == plan.AnySetting
}

// changesModes reports whether a change of the named setting may change the default modes of transactions, such as
// their isolation level.
func changesModes(name string) bool {
	return strings.HasPrefix(name, "default_transaction_") || name == plan.AnySetting
}

// isCustom reports whether a setting is an application's own. Its name then has a dot, and pg_settings does not list
// it.
func isCustom(name string) bool { return strings.Contains(name, ".") }

// settings are the run-time parameters in which a client differs from its role's defaults. They are immutable once a
// client has them, and clients that log in alike share them.
type settings struct {
	// values maps the lower-case name of each setting to its value, in UTF-8.
	values map[string]string
	// sql is the statement that gives a session these values, or "" if there are none. It is equal for equal settings,
	// and so also serves to compare them.
	sql string
	// parsing is a text that is equal for settings under which a server parses statements alike. It leaves out
	// application_name.
	parsing string
	// literals is the statement that gives a transaction just those settings that decide how a server reads literals,
	// such as the time zone. It also serves to compare them.
	literals string
	// builtIn is a text that is equal for equal values of PostgreSQL's own settings. It leaves out application_name and
	// the custom settings.
	builtIn string
	// custom has the application's own settings, whose names have a dot, sorted by name.
	custom []plan.Setting

	// dialect is what the scanner and the router must know of a session with these settings, such as its search path.
	dialect dialect
	// reported maps the name of each parameter that a session with these settings reports by ParameterStatus to its
	// value.
	reported map[string]string
	// defaults are the role's default idle and transaction timeouts. They are zero unless these are start-up settings,
	// or were read again after the role's defaults had changed.
	defaults timeouts
}

var (
	// noSettings are the settings of a session that has only its role's defaults.
	noSettings = &settings{}
	// unknownSettings marks a session that may have any settings. It differs from the settings of every client, and so
	// forces a reset.
	unknownSettings = &settings{sql: "unknown"}
)

// newSettings returns the settings with these values, and keeps the map. The caller fills in what only a session can
// tell: dialect, reported and defaults.
func newSettings(values map[string]string) *settings {
	s := &settings{
		values:   values,
		literals: literalSettingsSQL(values),
		sql:      setSQL(values, false, func(string) bool { return true }),
		parsing:  setSQL(values, false, func(name string) bool { return name != applicationName }),
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if isCustom(name) {
			s.custom = append(s.custom, plan.Setting{Name: name, Value: values[name], Plain: true})
		}
	}
	s.builtIn = s.parsing
	if s.custom != nil {
		s.builtIn = setSQL(values, false, func(name string) bool { return name != applicationName && !isCustom(name) })
	}
	return s
}

// setSQL returns a statement that sets those of the values whose names chosen accepts, or "" if there are none. They
// last for the transaction if local is true, and otherwise for the session.
func setSQL(values map[string]string, local bool, chosen func(name string) bool) string {
	// The role comes last, since it may lack the right to set the others.
	rank := map[string]int{sessionAuthorization: 1, role: 2}
	var calls []string
	for _, name := range slices.SortedFunc(maps.Keys(values), func(a, b string) int {
		return cmp.Or(cmp.Compare(rank[a], rank[b]), cmp.Compare(a, b))
	}) {
		if chosen(name) {
			calls = append(calls, fmt.Sprintf("pg_catalog.set_config(%s, %s, %t)", literal(name), literal(values[name]), local))
		}
	}
	if len(calls) == 0 {
		return ""
	}
	return "select " + strings.Join(calls, ", ")
}

// reports says whether a server tells its client of each change of the named setting, by ParameterStatus.
func (s *settings) reports(name string) bool {
	for reported := range s.reported {
		if strings.EqualFold(reported, name) {
			return true
		}
	}
	return false
}

// literal returns an SQL expression for the string s that means the same under any settings.
func literal(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' || r == '\\' || r == '\'' }) {
		return "pg_catalog.convert_from(pg_catalog.decode('" + hex.EncodeToString([]byte(s)) + "', 'hex'), 'UTF8')"
	}
	return "'" + s + "'"
}

// afterReset returns the values that a client has if its session has the values inSession. RESET takes a session back
// to the role's default, but a client back to its value in startup. So the start-up values fill the gaps.
func afterReset(inSession, startup map[string]string) map[string]string {
	values := maps.Clone(inSession)
	for name, value := range startup {
		if now, set := values[name]; !set || now == "" && isCustom(name) {
			values[name] = value
		}
	}
	return values
}

// dialect is what the scanner and the router must know of a client's settings.
type dialect struct {
	// Dialect is the part that planners need too, such as the search path and the meaning of backslashes.
	exec.Dialect
	// modes are the isolation level and the access mode of a transaction that names none.
	modes plan.Modes
	// asciiOnly is true if the client's encoding cannot be scanned safely beyond ASCII characters.
	asciiOnly bool
	// asOf is when the session was opened from which the search path and the modes were read. They reflect the role's
	// defaults of that time.
	asOf time.Time
}

// follow updates the settings by which SQL text is read with a parameter that a session has reported by
// ParameterStatus.
func (d *dialect) follow(name, value string) {
	switch name {
	case clientEncoding:
		d.UTF8 = value == "UTF8"
		d.asciiOnly = !syntax.SafeEncoding(value)
	case conformingStrings:
		d.Backslashes = value == "off"
	}
}
