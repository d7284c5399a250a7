package proxy

import (
	"path"
	"sort"
	"strconv"
	"strings"
	"time"

	"ringside/resp"
)

// configGet answers what clients and tools ask before they work. CONFIG SET is not offered: the configuration is a file.
func configGet(cl *client, cmd resp.Command, dst []byte) []byte {
	settings := map[string]string{
		"save": "", "appendonly": "no", "databases": "1", "timeout": strconv.Itoa(int(cl.worker.server.live().ClientIdle / time.Second)), "maxmemory": "0", "maxmemory-policy": "noeviction",
		"slave-read-only": "yes", "replica-read-only": "yes", "port": strconv.Itoa(cl.worker.server.port()),
		"cluster-enabled": "no", "notify-keyspace-events": "", "latency-monitor-threshold": strconv.FormatInt(cl.worker.server.live().SlowFrom.Milliseconds(), 10),
		"slowlog-log-slower-than": strconv.FormatInt(cl.worker.server.live().SlowFrom.Microseconds(), 10), "slowlog-max-len": strconv.Itoa(slowlogLength * len(cl.worker.server.workers)),
		"maxclients": strconv.Itoa(cl.worker.server.live().MaxClients), "proto-max-bulk-len": strconv.Itoa(cl.worker.server.live().Limits.MaxBulk),
	}
	var found []string
	for name := range settings {
		for _, pattern := range cmd.Args[2:] {
			if matched, err := path.Match(strings.ToLower(string(pattern)), name); err == nil && matched {
				found = append(found, name)
				break
			}
		}
	}
	sort.Strings(found)
	dst = resp.AppendMap(dst, cl.proto, len(found))
	for _, name := range found {
		dst = resp.AppendBulk(resp.AppendBulk(dst, name), settings[name])
	}
	return dst
}
