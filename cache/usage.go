package cache

import (
	"slices"
	"strings"

	"ringside/internal/redisinfo"
)

// Usage is what a cache server says of its memory, its keys and its work.
type Usage = redisinfo.Usage

// usageSections returns the sections of INFO that usageOf reads. Before Redis 7, INFO takes only one name. From then
// on, "all" would make the server compute percentiles for every command.
func usageSections(version string) []string {
	if major, known := majorVersion(version); known && major >= 7 {
		return []string{"default", "commandstats"}
	}
	return []string{"all"}
}

// usageOf reads the usageSections of INFO.
func usageOf(info string) Usage {
	u := Usage{
		Used: InfoNumber(info, "used_memory") - InfoNumber(info, "mem_not_counted_for_evict"),
		Max:  InfoNumber(info, "maxmemory"), Policy: InfoField(info, "maxmemory_policy"),
		Evicted: InfoNumber(info, "evicted_keys"), Activity: activityOf(info),
	}
	databases, _ := redisinfo.Databases(info) // a malformed line must not fail the health check
	for n, db := range databases {
		u.Keys += db.Keys
		u.Expiring += db.Expires
		if n < len(u.KeysIn) {
			u.KeysIn[n] = db.Keys
		}
	}
	return u
}

// What probes add to a server's statistics, apart from administrative commands. Each also reads the marker once.
const (
	lookCommands    = 2 // a full look sends GET or MGET, and RPUSHX
	examineCommands = 6 // Examine sends EVAL, GET, TYPE, PTTL and SCAN as trials, and another GET
	examineMisses   = 3 // its trials look up noKey three times
)

// copyCheckReads is what a check of the server's copy of the topology adds: a GETRANGE and an HMGET. Sidecars without a
// catalog make one each second, which is less often than they probe.
const copyCheckReads = 2

// activityOf takes the probes of all sidecars, of whichever build, out of a server's statistics. Without that, an idle
// server would seem to have a hit ratio of 100%, and each sidecar would raise that of a busy one.
//
// A server does not count by client. But a probe sends a fixed set of commands, so there were at most as many probes as
// calls of the rarest of them, and exactly as many if applications do not use one of them. That does not tell a brief
// probe from an application's MGET, so those stay in, as do the lookups of the keys that probes read for others.
func activityOf(info string) redisinfo.Activity {
	calls := redisinfo.Calls(info)
	if len(calls) == 0 {
		return redisinfo.Activity{}
	}
	looks := min(calls["rpushx"], calls["info"])
	examinations := min(calls["eval"], calls["type"], calls["pttl"], calls["time"], calls["dbsize"], calls["scan"])
	if kills, counted := calls["client|kill"]; counted {
		examinations = min(examinations, kills)
	}
	copyReads := copyCheckReads * min(calls["getrange"], calls["hmget"], looks)
	var commands int64
	for name, n := range calls {
		if !isAdministrative(name) {
			commands += n
		}
	}
	return redisinfo.Activity{
		Commands:    commands - lookCommands*looks - examineCommands*examinations - copyReads,
		Hits:        InfoNumber(info, "keyspace_hits"),
		Misses:      InfoNumber(info, "keyspace_misses") - examineMisses*examinations,
		MarkerReads: looks + examinations + copyReads,
		FullProbes:  looks,
		MultiGets:   calls["mget"],
	}
}

// isAdministrative reports whether a command of INFO commandstats is about a connection or the server, and not data.
func isAdministrative(name string) bool {
	command, _, _ := strings.Cut(name, "|")
	return slices.Contains([]string{
		"acl", "auth", "client", "command", "config", "dbsize", "hello", "info", "latency", "ping", "psync", "replconf",
		"role", "select", "slowlog", "time",
	}, command)
}
