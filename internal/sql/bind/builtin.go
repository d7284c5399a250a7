package bind

import (
	_ "embed"
	"strings"
	"sync"
)

// Builtin is what a call of a function means for routing, as far as its name tells.
type Builtin struct {
	Effects Effects
	Home    string // why it needs the home shard
	Queries bool   // it runs queries that it is given as text or by name
}

var (
	harmless  = Builtin{}
	unlisted  = Builtin{Effects: Writes | Opaque}
	setConfig = Builtin{Effects: ChangesSettings | LocalSettings}
)

// harmlessList names the functions of PostgreSQL 15 to 18 that change nothing and read no user table, without those
// that only implement an operator, an aggregate or a type. A test compares it with pg_proc.
//
//go:embed harmless.txt
var harmlessList string

var harmlessNames = sync.OnceValue(func() map[string]bool {
	set := map[string]bool{}
	for name := range strings.FieldsSeq(harmlessList) {
		set[name] = true
	}
	return set
})

// BuiltinOf returns what the name of a function tells.
func BuiltinOf(f Name) Builtin {
	if f.Schema != "" && !IsSystemSchema(f.Schema) {
		return unlisted
	}
	if harmlessNames()[f.Name] || strings.HasPrefix(f.Name, "pg_stat_get_") {
		return harmless
	}
	switch f.Name {
	case "set_config":
		return setConfig
	case "setseed":
		return Builtin{Effects: Traces}
	case "nextval", "setval":
		return Builtin{Effects: Traces, Home: HomeSequences}
	case "currval", "lastval", "pg_sequence_last_value", "pg_get_sequence_data":
		return Builtin{Home: HomeSequences}
	case "pg_advisory_lock", "pg_advisory_lock_shared", "pg_try_advisory_lock", "pg_try_advisory_lock_shared":
		return Builtin{Effects: SessionState, Home: HomeAdvisoryLocks}
	case "pg_advisory_unlock", "pg_advisory_unlock_shared", "pg_advisory_unlock_all":
		return Builtin{Effects: SessionState | Unlocks, Home: HomeAdvisoryLocks}
	case "pg_advisory_xact_lock", "pg_advisory_xact_lock_shared", "pg_try_advisory_xact_lock",
		"pg_try_advisory_xact_lock_shared":
		return Builtin{Home: HomeAdvisoryLocks}
	case "pg_relation_size", "pg_table_size", "pg_indexes_size", "pg_total_relation_size", "pg_database_size":
		return Builtin{Home: HomeSizes}
	case "pg_notify", "pg_listening_channels", "pg_notification_queue_usage":
		return Builtin{Home: HomeNotifications}
	case "lo_open", "lo_close", "lo_get", "loread", "lo_lseek", "lo_lseek64", "lo_tell", "lo_tell64", "lo_export":
		return Builtin{Home: HomeLargeObjects}
	case "lo_creat", "lo_create", "lo_from_bytea", "lo_import", "lo_put", "lowrite", "lo_truncate", "lo_truncate64",
		"lo_unlink":
		return Builtin{Effects: Writes, Home: HomeLargeObjects}
	case "query_to_xml", "query_to_xml_and_xmlschema", "table_to_xml", "table_to_xml_and_xmlschema", "schema_to_xml",
		"schema_to_xml_and_xmlschema", "database_to_xml", "database_to_xml_and_xmlschema", "ts_stat", "ts_rewrite":
		return Builtin{Effects: Writes | Opaque, Queries: true}
	}
	return unlisted
}

// Signals reports whether a built-in function acts on the server process whose id it is given.
func Signals(function string) bool {
	return function == "pg_cancel_backend" || function == "pg_terminate_backend" ||
		function == "pg_log_backend_memory_contexts"
}

// HomeCatalog returns why a relation of pg_catalog must be read on the home shard, or nothing.
func HomeCatalog(name string) string {
	switch name {
	case "pg_sequences":
		return HomeSequences
	case "pg_largeobject", "pg_largeobject_metadata":
		return HomeLargeObjects
	case "pg_matviews":
		return HomeMaterializedViews
	}
	return ""
}

// Unlisted reports whether the name tells nothing, so that the function may do anything.
func (b Builtin) Unlisted() bool { return b == unlisted }

// SetsConfig reports whether the function is set_config.
func (b Builtin) SetsConfig() bool { return b == setConfig }
