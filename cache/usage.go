package cache

import (
	"strings"

	"ringside/internal/redisinfo"
)

// Usage is what a cache server says of its memory and its keys.
type Usage struct {
	// Used is the memory that counts against Max, which leaves out the buffers of replicas and of the AOF.
	Used     int64
	Max      int64  // maxmemory; 0: no limit
	Policy   string // maxmemory-policy; empty: the server has not been asked yet
	Keys     int64  // in all databases
	Expiring int64  // those of Keys that have a TTL
	Evicted  int64  // keys, since the process started or its statistics were reset
}

// EvictsAny reports whether the server has a limit, and evicts any key when it reaches that.
func (u Usage) EvictsAny() bool { return u.Max > 0 && strings.HasPrefix(u.Policy, "allkeys-") }

// CanEvict reports whether the server can make room by evicting keys.
func (u Usage) CanEvict() bool {
	return u.EvictsAny() || strings.HasPrefix(u.Policy, "volatile-") && u.Expiring > 0
}

// usageOf reads the default sections of INFO.
func usageOf(info string) Usage {
	u := Usage{
		Used: InfoNumber(info, "used_memory") - InfoNumber(info, "mem_not_counted_for_evict"),
		Max:  InfoNumber(info, "maxmemory"), Policy: InfoField(info, "maxmemory_policy"),
		Evicted: InfoNumber(info, "evicted_keys"),
	}
	databases, _ := redisinfo.Databases(info) // a malformed line must not fail the health check
	for _, db := range databases {
		u.Keys, u.Expiring = u.Keys+db.Keys, u.Expiring+db.Expires
	}
	return u
}
