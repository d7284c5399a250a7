package cdc

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// degradedAWhile is how long a shard is degraded before that is a problem. A start, a change of follower and a flush
// take less.
const degradedAWhile = 10 * time.Second

// Problems returns what an operator must know of s, one line each, with the cause and, where there is one, the cure.
func (s State) Problems() []string {
	var lines []string
	add := func(format string, args ...any) {
		lines = append(lines, "shard "+s.Shard+": "+fmt.Sprintf(format, args...))
	}
	why := s.Reason
	if s.Advice != "" {
		why += "; " + s.Advice
	}
	switch {
	case s.Role == Off:
		add("changes made by others are not followed, so cached rows may be as old as their ttl: %s", why)
	case s.DegradedFor > degradedAWhile && why != "":
		add("changes made by others may be noticed late, so rows are cached only briefly: %s", why)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Left)) {
		add("changes of keyspace %s are not followed, so its cached rows may be as old as their ttl: %s", name, s.Left[name])
	}
	if s.Hazard != "" {
		add("the publication %s can block writes or migrations: let its owner run %s", Publication, s.Hazard)
	}
	return lines
}
