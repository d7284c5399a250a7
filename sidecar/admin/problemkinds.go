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

// The kinds of problems and warnings.
const (
	ShardDown       ProblemKind = "shard_down"
	ShardSetUp      ProblemKind = "shard_setup"
	ShardTable      ProblemKind = "shard_table" // a keyspace cannot use its table there
	ShardColumns    ProblemKind = "shard_columns"
	ShardUncached   ProblemKind = "shard_uncached"
	ShardOverloaded ProblemKind = "shard_overloaded"
	ShardOrphan     ProblemKind = "shard_orphan" // a two-phase commit cannot be completed there

	ShardStandby     ProblemKind = "shard_standby"   // commits wait for a synchronous standby
	ShardSequences   ProblemKind = "shard_sequences" // the home shard gives no ids
	ShardLostWAL     ProblemKind = "shard_lost_wal"
	ShardNewTimeline ProblemKind = "shard_new_timeline"

	CatalogDown    ProblemKind = "catalog_down"
	CatalogBehind  ProblemKind = "catalog_behind"
	CatalogForeign ProblemKind = "catalog_foreign"

	CacheDown          ProblemKind = "cache_down"
	CacheFull          ProblemKind = "cache_full"
	CacheReadOnly      ProblemKind = "cache_readonly"
	CacheRefusesWrites ProblemKind = "cache_refuses_writes"
	CacheBusy          ProblemKind = "cache_busy"
	CacheRefused       ProblemKind = "cache_unused" // it answers, and ringside cannot or must not use it
	CacheEvicts        ProblemKind = "cache_evicts"
	CacheStrays        ProblemKind = "cache_strays"
	CacheLacks         ProblemKind = "cache_lacks"
	CacheNearlyFull    ProblemKind = "cache_nearly_full"
	CacheEmptied       ProblemKind = "cache_emptied"
	CacheRefusesNear   ProblemKind = "cache_refuses_near"

	InvalidationOff      ProblemKind = "invalidation_off"
	InvalidationLate     ProblemKind = "invalidation_degraded"
	InvalidationSlot     ProblemKind = "invalidation_wal_limit"
	InvalidationSlotLost ProblemKind = "invalidation_slot_lost"
	InvalidationHazard   ProblemKind = "invalidation_hazard"

	SidecarUndecided    ProblemKind = "sidecar_undecided"
	SidecarNotReady     ProblemKind = "sidecar_not_ready"
	SidecarDiverged     ProblemKind = "sidecar_diverged"
	SidecarSilent       ProblemKind = "sidecar_silent"
	SidecarLags         ProblemKind = "sidecar_lags"
	SidecarRefused      ProblemKind = "sidecar_refused"
	SidecarReloadFailed ProblemKind = "sidecar_reload_failed"

	RingEmpty     ProblemKind = "ring_empty"
	RingLost      ProblemKind = "ring_lost"
	RingUnadopted ProblemKind = "ring_unadopted"

	HandoverStopped ProblemKind = "handover_stopped"
	HandoverStuck   ProblemKind = "handover_stuck"
	MoveFailed      ProblemKind = "move_failed"
	MoveStuck       ProblemKind = "move_stuck"
	TableStuck      ProblemKind = "table_stuck"
	OwnershipBroken ProblemKind = "ownership_broken"

	NearStalled     ProblemKind = "near_stalled"
	NearFileDiffers ProblemKind = "near_file_differs"
	NearLeaseLong   ProblemKind = "near_lease_long"

	GossipSplit      ProblemKind = "gossip_split"
	KeyspacesDiffer  ProblemKind = "keyspaces_differ"
	TableMisplaced   ProblemKind = "table_misplaced"
	TableUncopied    ProblemKind = "table_uncopied"
	DatabaseAtRisk   ProblemKind = "database_at_risk"
	ClientsCrossSlot ProblemKind = "clients_crossslot"
	SQLOverloaded    ProblemKind = "sql_overloaded"
	SQLLoginRefused  ProblemKind = "sql_login_refused"
	SQLPolicy        ProblemKind = "sql_policy"
)

// severity orders the kinds: first what makes requests fail, then what makes rows stale or slow, then what keeps the
// cluster from changing.
var severity = [...]ProblemKind{
	OwnershipBroken,
	ShardDown, ShardSetUp, CacheDown, CacheFull, CacheReadOnly, CacheRefusesWrites, CacheBusy, CacheRefused, RingEmpty,
	SidecarDiverged, SidecarUndecided, RingLost, KeyspacesDiffer, ShardTable, CacheEvicts, ShardOverloaded, CacheStrays,
	ShardStandby, ShardSequences, ShardLostWAL, ShardOrphan,
	SidecarNotReady, SidecarSilent, SidecarLags, InvalidationOff, InvalidationLate, InvalidationHazard, InvalidationSlot,
	CatalogDown, CatalogForeign, ShardColumns, TableMisplaced, HandoverStopped, HandoverStuck, MoveFailed, MoveStuck,
	ShardUncached, CatalogBehind,
	TableStuck,
	TableUncopied, RingUnadopted, CacheLacks, SidecarReloadFailed, SidecarRefused, SQLLoginRefused, SQLPolicy,
	SQLOverloaded, GossipSplit, CacheEmptied, CacheNearlyFull, InvalidationSlotLost, DatabaseAtRisk, ClientsCrossSlot,
	NearLeaseLong, NearStalled, CacheRefusesNear, NearFileDiffers, ShardNewTimeline,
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
