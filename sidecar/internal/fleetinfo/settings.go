package fleetinfo

import "ringside/internal/each"

// settings are all that CONFIG GET may pass on. Former names are listed too, since libraries still ask by them.
var settings = []listed{
	{"maxmemory", sumOfLimits},
	{"maxmemory-policy", leastSafePolicy},
	{"maxmemory-samples", same},
	{"maxmemory-eviction-tenacity", same},
	{"maxmemory-clients", same},
	{"lfu-decay-time", same},
	{"lfu-log-factor", same},
	{"active-expire-effort", same},
	{"hz", same},
	{"dynamic-hz", same},
	{"activerehashing", same},
	{"activedefrag", same},
	{"notify-keyspace-events", commonEvents},

	{"save", firstOf("")},
	{"appendonly", firstOf("no")},
	{"appendfsync", firstOf("no", "everysec")},
	{"stop-writes-on-bgsave-error", firstOf("no")},
	{"aof-use-rdb-preamble", same},
	{"aof-load-truncated", same},
	{"aof-timestamp-enabled", same},
	{"no-appendfsync-on-rewrite", same},
	{"auto-aof-rewrite-percentage", same},
	{"auto-aof-rewrite-min-size", same},
	{"rdbcompression", same},
	{"rdbchecksum", same},
	{"sanitize-dump-payload", same},
	{"min-replicas-max-lag", same},
	{"min-slaves-max-lag", same},
	{"min-replicas-to-write", lowest},
	{"min-slaves-to-write", lowest},
	{"replica-read-only", firstOf("no")},
	{"slave-read-only", firstOf("no")},

	{"lazyfree-lazy-eviction", same},
	{"lazyfree-lazy-expire", same},
	{"lazyfree-lazy-server-del", same},
	{"lazyfree-lazy-user-del", same},
	{"lazyfree-lazy-user-flush", same},
	{"busy-reply-threshold", same},
	{"lua-time-limit", same},

	{"hash-max-listpack-entries", same},
	{"hash-max-listpack-value", same},
	{"hash-max-ziplist-entries", same},
	{"hash-max-ziplist-value", same},
	{"list-max-listpack-size", same},
	{"list-max-ziplist-size", same},
	{"list-compress-depth", same},
	{"set-max-intset-entries", same},
	{"set-max-listpack-entries", same},
	{"set-max-listpack-value", same},
	{"zset-max-listpack-entries", same},
	{"zset-max-listpack-value", same},
	{"zset-max-ziplist-entries", same},
	{"zset-max-ziplist-value", same},
	{"stream-node-max-bytes", same},
	{"stream-node-max-entries", same},
	{"hll-sparse-max-bytes", same},
}

// SettingNames returns the names of the settings that may be passed on.
func SettingNames() []string {
	return each.Map(settings, func(s listed) string { return s.name })
}

// Settings combines the answers to CONFIG GET of the servers that have a client's keys.
func Settings(holders []Fields) []Field { return combine(holders, settings...) }

// SettingsIn returns the settings that INFO shows too, for a server that refuses CONFIG.
func SettingsIn(info Fields) Fields {
	found := Fields{}
	for name, field := range map[string]string{
		"maxmemory": "maxmemory", "maxmemory-policy": "maxmemory_policy", "hz": "configured_hz",
	} {
		if value, ok := info[field]; ok {
			found[name] = value
		}
	}
	switch info["aof_enabled"] {
	case "0":
		found["appendonly"] = "no"
	case "1":
		found["appendonly"] = "yes"
	}
	return found
}
