package redisinfo

import "strings"

// Usage is what a cache server says of its memory, its keys and its work.
type Usage struct {
	// Used is the memory that counts against Max, which leaves out the buffers of replicas and of the AOF.
	Used     int64
	Max      int64  // maxmemory; 0: no limit
	Policy   string // maxmemory-policy; empty: the server has not been asked yet
	Keys     int64  // in all databases
	Expiring int64  // those of Keys that have a TTL
	Evicted  int64  // keys, since the process started or its statistics were reset

	KeysIn   [16]int64 // the keys of each database that clients can select
	Activity Activity
}

// EvictsAny reports whether the server has a limit, and evicts any key when it reaches that.
func (u Usage) EvictsAny() bool { return u.Max > 0 && strings.HasPrefix(u.Policy, "allkeys-") }

// CanEvict reports whether the server can make room by evicting keys.
func (u Usage) CanEvict() bool {
	return u.EvictsAny() || strings.HasPrefix(u.Policy, "volatile-") && u.Expiring > 0
}

// Activity counts a server's work for all its clients, since the process started or its statistics were reset. It is
// the zero value if the server gives no statistics of commands.
type Activity struct {
	// Commands leaves out the sidecars' full probes, and the commands about connections and the server itself.
	Commands int64
	// Hits and Misses count lookups of keys. Those of probes are left out, except for MarkerReads.
	Hits, Misses int64
	// MarkerReads counts the probes' reads of ringside's marker, and of its copy of the topology. They are among Hits
	// while the server has a marker, and among Misses while it has none.
	MarkerReads int64
	// FullProbes and MultiGets let the reader estimate the brief probes, each of which is an MGET like any other.
	FullProbes, MultiGets int64
}

// Calls returns how often each command was run or rejected, by the section commandstats. A subcommand has a name such
// as "client|id" from Redis 7 on.
func Calls(info string) map[string]int64 {
	calls := map[string]int64{}
	for field, value := range Fields(info) {
		command, ok := strings.CutPrefix(field, "cmdstat_")
		if !ok {
			continue
		}
		for pair := range strings.SplitSeq(value, ",") {
			if name, count, _ := strings.Cut(pair, "="); name == "calls" || name == "rejected_calls" {
				calls[command] += number(count)
			}
		}
	}
	return calls
}
