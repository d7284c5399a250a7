package pgpool

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Settings are not sent at start-up, where PgBouncer refuses them and other proxies drop them. A session of one's own
// gets them once, after connecting. On a shared session each transaction gets them for itself (translate.go).

// readCommittedSQL changes the level of the present transaction only. It has to come before any statement that takes a
// snapshot, which fails on a standby if the default is serializable. Unlike SET TRANSACTION, it causes no warning in a
// transaction that has no BEGIN.
const readCommittedSQL = `set transaction_isolation = 'read committed'`

// ownSchema holds ringside's tables and functions.
const ownSchema = "ringside"

// settings are run-time parameters by their lower-case names.
type settings map[string]string

// fixedFormats make the text of a value the same on every server, and exact. ringside.noted_key sets the same.
var fixedFormats = settings{
	"timezone": "UTC", "datestyle": "ISO, YMD", "intervalstyle": "postgres",
	"extra_float_digits": "1", "bytea_output": "hex", "lc_monetary": "C",
}

// keepalives make the server end the idle session of a vanished machine after 30 s, and not after two hours.
var keepalives = settings{"tcp_keepalives_idle": "15", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "3"}

// keepalivesBeside returns the keepalives that params do not set.
func keepalivesBeside(params map[string]string) settings {
	s := maps.Clone(keepalives)
	maps.DeleteFunc(s, func(name, _ string) bool { return params[name] != "" || strings.Contains(params["options"], name) })
	return s
}

// settings returns those that o asks for.
func (o Options) settings() settings {
	s := settings{}
	if o.FixedFormats {
		maps.Copy(s, fixedFormats)
	}
	for name, timeout := range map[string]time.Duration{
		"statement_timeout":                   o.StatementTimeout,
		"lock_timeout":                        o.LockTimeout,
		"idle_in_transaction_session_timeout": o.IdleInTransactionTimeout,
	} {
		if timeout != 0 {
			s[name] = milliseconds(timeout)
		}
	}
	for name, value := range o.Settings {
		s[strings.ToLower(name)] = value
	}
	return s
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// over returns s together with what every session needs on a server that has these defaults.
func (s settings) over(d defaults) settings {
	all := settings{"default_transaction_isolation": "read committed"}
	if d.transactionTimeout != "" {
		all["transaction_timeout"] = "0"
	}
	if path := ownSchemaLast(d.searchPath, d.role); path != d.searchPath {
		all["search_path"] = path
	}
	maps.Copy(all, s)
	return all
}

// sql is one statement that applies s to the session, or to the present transaction if local is set.
func (s settings) sql(local bool) string {
	var calls []string
	for _, name := range slices.Sorted(maps.Keys(s)) {
		calls = append(calls,
			"pg_catalog.set_config("+literal(name)+", "+literal(s[name])+", "+strconv.FormatBool(local)+")")
	}
	return "select " + strings.Join(calls, ", ")
}

// literal quotes a string, whatever standard_conforming_strings is.
func literal(s string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(s) + "'"
}

// defaults are the values that a session starts with.
type defaults struct {
	role, searchPath, isolation string
	transactionTimeout          string // empty before PostgreSQL 17
}

// harmless reports whether a short statement that names its tables with their schema can run with these defaults.
func (d defaults) harmless() bool {
	return d.isolation == "read committed" && (d.transactionTimeout == "" || d.transactionTimeout == "0")
}

// ownSchemaLast moves ringside's schema to the end of a search_path. The default path of a role named ringside begins
// with it, so ringside.outbox would hide an application's table outbox from that application's triggers. The schema
// stays on the path, because tables that the role has created without naming a schema are in it.
func ownSchemaLast(path, role string) string {
	entries := strings.Split(path, ",")
	others := slices.DeleteFunc(slices.Clone(entries), func(entry string) bool {
		name := strings.Trim(strings.TrimSpace(entry), `"`)
		return name == ownSchema || name == "$user" && role == ownSchema
	})
	if len(others) == len(entries) {
		return path
	}
	return strings.TrimSpace(strings.Join(append(others, " "+ownSchema), ","))
}
