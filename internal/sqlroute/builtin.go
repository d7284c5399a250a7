package sqlroute

import (
	_ "embed"
	"strings"
	"sync"
)

// builtin is what a call of a function means for routing, as far as its name tells.
type builtin struct {
	effects Effects
	home    string // why it needs the home shard
	queries bool   // it runs queries that it is given as text or by name
}

var (
	harmless  = builtin{}
	unlisted  = builtin{effects: Writes | Opaque}
	setConfig = builtin{effects: ChangesSettings | LocalSettings}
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

func builtinOf(f objectName) builtin {
	if f.schema != "" && !isSystemSchema(f.schema) {
		return unlisted
	}
	if harmlessNames()[f.name] || strings.HasPrefix(f.name, "pg_stat_get_") {
		return harmless
	}
	switch f.name {
	case "set_config":
		return setConfig
	case "setseed":
		return builtin{effects: Traces}
	case "nextval", "setval":
		return builtin{effects: Traces, home: sequences}
	case "currval", "lastval", "pg_sequence_last_value", "pg_get_sequence_data":
		return builtin{home: sequences}
	case "pg_advisory_lock", "pg_advisory_lock_shared", "pg_try_advisory_lock", "pg_try_advisory_lock_shared":
		return builtin{effects: SessionState, home: advisoryLocks}
	case "pg_advisory_unlock", "pg_advisory_unlock_shared", "pg_advisory_unlock_all":
		return builtin{effects: SessionState | Unlocks, home: advisoryLocks}
	case "pg_advisory_xact_lock", "pg_advisory_xact_lock_shared", "pg_try_advisory_xact_lock",
		"pg_try_advisory_xact_lock_shared":
		return builtin{home: advisoryLocks}
	case "pg_notify", "pg_listening_channels", "pg_notification_queue_usage":
		return builtin{home: notifications}
	case "lo_open", "lo_close", "lo_get", "loread", "lo_lseek", "lo_lseek64", "lo_tell", "lo_tell64", "lo_export":
		return builtin{home: largeObjects}
	case "lo_creat", "lo_create", "lo_from_bytea", "lo_import", "lo_put", "lowrite", "lo_truncate", "lo_truncate64",
		"lo_unlink":
		return builtin{effects: Writes, home: largeObjects}
	case "query_to_xml", "query_to_xml_and_xmlschema", "table_to_xml", "table_to_xml_and_xmlschema", "schema_to_xml",
		"schema_to_xml_and_xmlschema", "database_to_xml", "database_to_xml_and_xmlschema", "ts_stat", "ts_rewrite":
		return builtin{effects: Writes | Opaque, queries: true}
	}
	return unlisted
}

// homeCatalog returns why a relation of pg_catalog must be read on the home shard, or nothing.
func homeCatalog(name string) string {
	switch name {
	case "pg_sequences":
		return sequences
	case "pg_largeobject", "pg_largeobject_metadata":
		return largeObjects
	case "pg_matviews":
		return materializedViews
	}
	return ""
}
