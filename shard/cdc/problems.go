package cdc

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// degradedAWhile is how long a shard may be degraded for any reason. A start and a flush take less.
	degradedAWhile = 10 * time.Second
	// stalledAWhile is how long following may stand still. It leaves a busy machine some time beyond Config.LagLimit.
	stalledAWhile = 3500 * time.Millisecond
)

// ProblemKind tells the problems of following apart.
type ProblemKind uint8

// The kinds of problems.
const (
	NotFollowed  ProblemKind = iota // the shard's settings do not allow it
	FollowedLate                    // the shard is degraded
	KeyspaceLeft                    // one keyspace is not followed
	Hazardous                       // the publication can block writes or migrations
	SlotNearLimit
)

// Problem is something about a shard's changes that an operator must see to.
type Problem struct {
	Kind     ProblemKind
	Keyspace string // of KeyspaceLeft
	Cause    string // of KeyspaceLeft, followed by a colon and the cure
	Cure     string // empty: none is known
}

// Problems returns what an operator must know of s.
func (s State) Problems() []Problem {
	var all []Problem
	switch {
	case s.Role == Off:
		all = append(all, Problem{Kind: NotFollowed, Cause: s.Reason, Cure: s.Advice})
	case s.Degraded && s.Advice == "" && s.SlotLostAgo > 0 && s.SlotLostAgo <= s.DegradedFor:
		all = append(all, Problem{
			Kind: FollowedLate, Cause: "the replication slot was dropped or invalidated",
			Cure: "wait for the WAL reader to make a new one, which needs every open transaction on that server to end",
		})
	case s.late():
		all = append(all, Problem{Kind: FollowedLate, Cause: cmp.Or(s.Reason, "the WAL reader has not started"), Cure: s.Advice})
	}
	for _, name := range slices.Sorted(maps.Keys(s.Left)) {
		all = append(all, Problem{Kind: KeyspaceLeft, Keyspace: name, Cause: s.Left[name]})
	}
	if s.Hazard != "" {
		all = append(all, Problem{Kind: Hazardous, Cure: "let its owner run " + s.Hazard})
	}
	if s.nearLimit() {
		all = append(all, Problem{
			Kind: SlotNearLimit,
			Cause: fmt.Sprintf("slot %s retains %d MiB, and is lost after %d MiB more",
				s.Slot, s.RetainedBytes>>20, max(s.SafeBytes, 0)>>20),
			Cure: "end the oldest transaction on that server, or raise max_slot_wal_keep_size",
		})
	}
	return all
}

// late reports whether the shard is degraded in a way that a start, a flush or a change of follower does not explain.
func (s State) late() bool {
	return s.Degraded && (s.DegradedFor > degradedAWhile || s.Stalled > stalledAWhile || s.Advice != "")
}

// nearLimit reports whether the slot has used up four fifths of the log that it may retain.
func (s State) nearLimit() bool {
	return s.WALStatus == "unreserved" || s.Slot != "" && s.SafeBytes >= 0 && s.SafeBytes < s.RetainedBytes/4
}
