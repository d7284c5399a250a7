package admin

import (
	"cmp"
	"slices"
	"strings"
)

// ProblemKind tells problems apart for programs. Later builds may add kinds.
type ProblemKind string

// Group is the word before the underscore. The Subject of the groups shard and invalidation is a shard, that of cache
// and handover a cache server, that of sidecar a sidecar, and that of move the id of a move.
func (k ProblemKind) Group() string {
	group, _, _ := strings.Cut(string(k), "_")
	return group
}

// The kinds of problems and warnings. Each comment becomes a row of docs/reference/http.md#problem-kinds.
const (
	// A shard refuses connections or does not answer.
	ShardDown ProblemKind = "shard_down"
	// ringside cannot be set up on a shard.
	ShardSetUp ProblemKind = "shard_setup"
	// A keyspace cannot use its table on a shard.
	ShardTable ProblemKind = "shard_table"
	// A sharded or reference table differs between shards; only a warning while no statement reaches both.
	ShardColumns ProblemKind = "shard_columns"
	// A shard's server or tables do not meet a rule of sharding; only a warning while no statement is affected.
	ShardUnfit ProblemKind = "shard_unfit"
	// The flush after a restart or restore is not committed yet.
	ShardUncached ProblemKind = "shard_uncached"
	// Requests were shed in the last 10 s, or sidecars outnumber the connections.
	ShardOverloaded ProblemKind = "shard_overloaded"
	// A two-phase commit cannot be finished, or its rows invalidated.
	ShardOrphan ProblemKind = "shard_orphan"

	// Commits wait for a synchronous standby.
	ShardStandby ProblemKind = "shard_standby"
	// The home shard gives no ids until its sequences are raised.
	ShardSequences ProblemKind = "shard_sequences"
	// A failover or restore has lost WAL.
	ShardLostWAL ProblemKind = "shard_lost_wal"
	// Warning: a failover or restore may have lost WAL.
	ShardNewTimeline ProblemKind = "shard_new_timeline"

	// The catalog is unreachable.
	CatalogDown ProblemKind = "catalog_down"
	// The catalog is behind the cluster, as after a restore.
	CatalogBehind ProblemKind = "catalog_behind"
	// The catalog belongs to another cluster.
	CatalogForeign ProblemKind = "catalog_foreign"

	// A cache server does not answer.
	CacheDown ProblemKind = "cache_down"
	// A server cannot evict, and is out of memory or nearly so.
	CacheFull ProblemKind = "cache_full"
	// A server is a replica.
	CacheReadOnly ProblemKind = "cache_readonly"
	// A server answers MISCONF or NOREPLICAS.
	CacheRefusesWrites ProblemKind = "cache_refuses_writes"
	// A server is loading data, running a script or paused.
	CacheBusy ProblemKind = "cache_busy"
	// A server answers but cannot be used.
	CacheRefused ProblemKind = "cache_unused"
	// Warning: a server is full, and evicts keys.
	CacheEvicts ProblemKind = "cache_evicts"
	// Keys are on the wrong server until `ringside cache adopt` runs.
	CacheStrays ProblemKind = "cache_strays"
	// A server refuses a command that ringside needs.
	CacheLacks ProblemKind = "cache_lacks"
	// Sentinels of a server do not answer; only a warning while one does.
	CacheSentinelDown ProblemKind = "cache_sentinel_down"
	// Sentinels name another primary; only a warning while they are a minority without a higher config-epoch.
	CacheSentinelDiffers ProblemKind = "cache_sentinel_differs"
	// Warning: a server that cannot evict is at 90% of maxmemory.
	CacheNearlyFull ProblemKind = "cache_nearly_full"
	// Warning: a disposable server lost its plain keys in the last 10 minutes.
	CacheEmptied ProblemKind = "cache_emptied"
	// Warning: a server refuses a command that the near cache needs.
	CacheRefusesNear ProblemKind = "cache_refuses_near"

	// Direct writes are not seen: wal_level, a privilege or a replica identity is missing.
	InvalidationOff ProblemKind = "invalidation_off"
	// The WAL reader lags, or its slot is gone or used by another program.
	InvalidationLate ProblemKind = "invalidation_degraded"
	// The slot retains 80% of max_slot_wal_keep_size.
	InvalidationSlot ProblemKind = "invalidation_wal_limit"
	// Warning: a slot was lost and replaced in the last 10 minutes.
	InvalidationSlotLost ProblemKind = "invalidation_slot_lost"
	// The publication can block writes or migrations.
	InvalidationHazard ProblemKind = "invalidation_hazard"

	// A sidecar does not know its cluster yet.
	SidecarUndecided ProblemKind = "sidecar_undecided"
	// A sidecar is not ready.
	SidecarNotReady ProblemKind = "sidecar_not_ready"
	// A sidecar has a different ring.
	SidecarDiverged ProblemKind = "sidecar_diverged"
	// A live sidecar does not answer.
	SidecarSilent ProblemKind = "sidecar_silent"
	// A sidecar stays at an older epoch.
	SidecarLags ProblemKind = "sidecar_lags"
	// A sidecar is not admitted to the cluster.
	SidecarRefused ProblemKind = "sidecar_refused"
	// A sidecar has rejected a reload.
	SidecarReloadFailed ProblemKind = "sidecar_reload_failed"

	// The ring has no cache server.
	RingEmpty ProblemKind = "ring_empty"
	// The ring differs from the one that placed the plain keys.
	RingLost ProblemKind = "ring_lost"
	// The ring cannot change until `ringside cache adopt` has finished.
	RingUnadopted ProblemKind = "ring_unadopted"

	// Plain keys cannot be moved until you act.
	HandoverStopped ProblemKind = "handover_stopped"
	// Moving plain keys keeps failing.
	HandoverStuck ProblemKind = "handover_stuck"
	// The newest move has failed; only a warning after 10 minutes.
	MoveFailed ProblemKind = "move_failed"
	// All parts of a move have been blocked for 30 s.
	MoveStuck ProblemKind = "move_stuck"
	// A table change has waited 30 s for a standby.
	TableStuck ProblemKind = "table_stuck"
	// Vnodes or shard keys have no owner, two, or the wrong one.
	OwnershipBroken ProblemKind = "ownership_broken"

	// Warning: a near cache change has been blocked for 5 s.
	NearStalled ProblemKind = "near_stalled"
	// Warning: a file's near cache settings are not those of the cluster.
	NearFileDiffers ProblemKind = "near_file_differs"
	// Warning: a lease is above half of a sidecar's view_ttl.
	NearLeaseLong ProblemKind = "near_lease_long"

	// Warning: the cache servers see sidecars that gossip does not reach.
	GossipSplit ProblemKind = "gossip_split"
	// Sidecars have different keyspaces.
	KeyspacesDiffer ProblemKind = "keyspaces_differ"
	// A keyspace disagrees with its table's recorded placement.
	TableMisplaced ProblemKind = "table_misplaced"
	// A shard cannot get its copies of the reference tables.
	TableUncopied ProblemKind = "table_uncopied"
	// Warning: a cached table is missing or unfit, or has lacked its trigger for 30 s; or none is cached as asked.
	TableUncached ProblemKind = "table_uncached"
	// Warning: a whole database may be evicted, or has keys on other servers.
	DatabaseAtRisk ProblemKind = "database_at_risk"
	// Warning: clients got CROSSSLOT in the last 10 minutes.
	ClientsCrossSlot ProblemKind = "clients_crossslot"
	// Warning: SQL clients got 53300 for lack of a session in the last minute.
	SQLOverloaded ProblemKind = "sql_overloaded"
	// Warning: a shard refused one of postgres.users in the last minute.
	SQLLoginRefused ProblemKind = "sql_login_refused"
	// Warning: statements are refused because of a row security policy.
	SQLPolicy ProblemKind = "sql_policy"
	// A trigger, rule, default or constraint may need other shards; only a warning while no write is refused for it.
	SQLCode ProblemKind = "sql_code"
)

// severity orders the kinds: first what makes requests fail, then what makes rows stale or slow, then what keeps the
// cluster from changing.
var severity = [...]ProblemKind{
	OwnershipBroken,
	ShardDown, ShardSetUp, "shard_no_login", // package operator declares the kinds in quotes
	CacheDown, CacheFull, CacheReadOnly, CacheRefusesWrites, CacheBusy, CacheRefused, RingEmpty, "cache_slow",
	CacheSentinelDiffers, CacheSentinelDown,
	SidecarDiverged, SidecarUndecided, RingLost, KeyspacesDiffer, ShardTable, CacheEvicts, ShardOverloaded, CacheStrays,
	ShardStandby, ShardSequences, ShardLostWAL, ShardOrphan, ShardUnfit,
	"sql_stranded", "name_unresolved", "table_blocked", "shard_roles", "shard_catalogs",
	SidecarNotReady, SidecarSilent, SidecarLags, InvalidationOff, InvalidationLate, InvalidationHazard, InvalidationSlot,
	CatalogDown, CatalogForeign, ShardColumns, TableMisplaced, HandoverStopped, HandoverStuck, MoveFailed, MoveStuck,
	ShardUncached, "shard_no_results", CatalogBehind,
	TableStuck,
	TableUncopied, RingUnadopted, CacheLacks, SidecarReloadFailed, SidecarRefused, SQLLoginRefused, SQLPolicy,
	SQLCode,
	SQLOverloaded, GossipSplit, "cache_flaps", CacheEmptied, CacheNearlyFull, InvalidationSlotLost,
	DatabaseAtRisk, ClientsCrossSlot,
	TableUncached, NearLeaseLong, NearStalled, CacheRefusesNear, NearFileDiffers, ShardNewTimeline,
}

// CompareProblems orders problems, the worst first. Kinds that this build does not know come last.
func CompareProblems(a, b Problem) int {
	rank := func(p Problem) int {
		if i := slices.Index(severity[:], p.Kind); i >= 0 {
			return i
		}
		return len(severity)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Subject, b.Subject))
}

// word is what a table shows beside the state of a shard or a cache server that has a problem of this kind; empty if
// the server serves all the same.
func (k ProblemKind) word() string {
	switch k {
	case ShardDown, CacheDown:
		return "down"
	case CacheFull:
		return "full"
	case CacheReadOnly, CacheRefusesWrites:
		return "refuses writes"
	case CacheBusy:
		return "busy"
	case "cache_slow":
		return "slow"
	case ShardSetUp, CacheRefused:
		return "unusable"
	case ShardOverloaded:
		return "overloaded"
	}
	return ""
}

// ShardState returns a shard's state in the topology together with its worst problem, as in "active, down".
func (s Status) ShardState(name, state string) string { return s.stateOf("shard", name, state) }

// CacheState is ShardState for a cache server.
func (s Status) CacheState(name, state string) string { return s.stateOf("cache", name, state) }

func (s Status) stateOf(group, name, state string) string {
	for _, p := range s.Problems {
		if word := p.Kind.word(); p.Kind.Group() == group && p.Subject == name && word != "" {
			if word == state {
				break
			}
			return state + ", " + word
		}
	}
	return state
}
