package payload

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Statement is the statements of one shape.
type Statement struct {
	ID   string `json:"id"`
	Text string `json:"text"` // without literals, parameters and comments
	StatementSums
	Routes    map[string]uint64 `json:"routes"`               // calls by route
	SQLState  string            `json:"sqlstate,omitempty"`   // of a recent error
	Refused   string            `json:"refused,omitempty"`    // why, at a recent refusal
	NotCached string            `json:"not_cached,omitempty"` // why, at a recent bypass of the cache

	// NarrowedBy names the keyed columns of a recent lookup, as in "public.a.x, public.b.y".
	NarrowedBy string `json:"narrowed_by,omitempty"`
	// InvalidatedBy is the table whose writes have caused a large share of the recent misses.
	InvalidatedBy string `json:"invalidated_by,omitempty"`
	// NotOnReplica is why the primary has run a recent miss, although postgres.replica_reads is on.
	NotOnReplica string `json:"not_on_replica,omitempty"`
	// NotOnReplicaAt is the Unix time of that miss, in milliseconds.
	NotOnReplicaAt int64 `json:"not_on_replica_at_ms,omitempty"`
}

// StatementSums are the sums over some statements.
type StatementSums struct {
	Calls     uint64  `json:"calls"`
	Errors    uint64  `json:"errors"`
	Rows      uint64  `json:"rows"` // returned or changed
	Hits      uint64  `json:"hits"`
	Misses    uint64  `json:"misses"`
	HitRatio  float64 `json:"hit_ratio"` // of all calls, 0 to 1; -1: none was looked up in the cache
	TimeMS    float64 `json:"time_ms"`
	LongestMS float64 `json:"longest_ms"`
	SavedMS   float64 `json:"saved_ms"` // of the database's time, by the hits
}

// MeanMS returns the time of one call.
func (s StatementSums) MeanMS() float64 { return s.TimeMS / float64(max(s.Calls, 1)) }

// Route names the routes that the calls have taken, the most frequent first.
func (s Statement) Route() string {
	return strings.Join(slices.SortedFunc(maps.Keys(s.Routes), func(a, b string) int {
		return cmp.Or(cmp.Compare(s.Routes[b], s.Routes[a]), cmp.Compare(a, b))
	}), ", ")
}

// Remark says why the statement is refused, fails, is not cached or is not run by a replica, and what narrows or
// invalidates its results. It may be empty.
func (s Statement) Remark() string {
	var remarks []string
	if s.Refused != "" {
		remarks = append(remarks, "refused: "+s.Refused)
	} else if s.SQLState != "" {
		remarks = append(remarks, "last error: "+s.SQLState)
	}
	if s.NotCached != "" && s.Hits > 0 {
		remarks = append(remarks, "at times not cached: "+s.NotCached)
	} else if s.NotCached != "" {
		remarks = append(remarks, "not cached: "+s.NotCached)
	}
	if s.NarrowedBy != "" {
		remarks = append(remarks, "narrowed by "+s.NarrowedBy)
	}
	if s.InvalidatedBy != "" {
		remarks = append(remarks, "invalidated by writes to "+s.InvalidatedBy)
	}
	if s.NotOnReplica != "" {
		remarks = append(remarks, "left to the primary: "+s.NotOnReplica)
	}
	return strings.Join(remarks, "; ")
}
