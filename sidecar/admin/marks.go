package admin

import (
	"cmp"
	"slices"
	"strings"

	"ringside/sidecar/topology"
)

// mark is a word in a table that says how something is.
type mark struct {
	Level level
	Word  string
}

// kindWords are for the kinds of problems whose name does not read well in a table.
var kindWords = map[ProblemKind]string{
	ShardSetUp: "needs set-up", ShardTable: "table unusable", ShardColumns: "columns differ",
	CacheReadOnly: "read-only", CacheStrays: "stray keys", CacheLacks: "lacks features",
	InvalidationSlot: "slot near its limit", InvalidationHazard: "can block writes", ShardOrphan: "unfinished commit",
}

// about returns a mark for each of problems that is about this subject of this sort, such as shard s2. Its word is
// the rest of the problem's kind, unless kindWords has a better one.
func about(problems []Problem, l level, sort, subject string) []mark {
	var marks []mark
	for _, p := range problems {
		if word, ok := strings.CutPrefix(string(p.Kind), sort+"_"); ok && p.Subject == subject {
			marks = append(marks, mark{l, cmp.Or(kindWords[p.Kind], strings.ReplaceAll(word, "_", " "))})
		}
	}
	return marks
}

// stateMarks says how a server or a sidecar is. Its state is green only if the status has no problem with it and this
// sidecar reaches it: the topology calls a shard active however long it has been down.
func stateMarks(status Status, sort, name, state string, unreachable bool) []mark {
	marks := about(status.Problems, levelBad, sort, name)
	if unreachable && len(marks) == 0 && state != string(topology.Down) {
		marks = append(marks, mark{levelBad, "not reached"})
	}
	switch state {
	case string(topology.Active), "alive":
		if len(marks) == 0 {
			marks = append(marks, mark{levelGood, state})
		}
	case string(topology.Down), "dead":
		marks = append(marks, mark{levelBad, state})
	case "left":
		marks = append(marks, mark{Word: state})
	default:
		marks = append(marks, mark{levelWarn, state})
	}
	var once []mark
	for _, m := range append(marks, about(status.Warnings, levelWarn, sort, name)...) {
		if !slices.ContainsFunc(once, func(o mark) bool { return o.Word == m.Word }) {
			once = append(once, m)
		}
	}
	return once
}

// invalidationMark says how a shard's changes are followed. f is the zero Following if this sidecar does not follow
// that shard; well is false if the shard itself has a problem.
func invalidationMark(status Status, shard string, f Following, well bool) mark {
	problems := about(status.Problems, levelBad, "invalidation", shard)
	warnings := about(status.Warnings, levelWarn, "invalidation", shard)
	switch {
	case len(problems) > 0:
		return problems[0]
	case f.Degraded:
		return mark{levelBad, "degraded"}
	case len(warnings) > 0:
		return warnings[0]
	case f.State == "" || f.State == "off":
		return mark{Word: "off"}
	case f.State != "active" && f.State != "standby":
		return mark{levelWarn, f.State}
	case !well:
		return mark{Word: "not known"}
	case len(f.Left) > 0:
		return mark{levelWarn, "some keyspaces only"}
	}
	return mark{levelGood, "following"}
}

// poolMark is the diagnosis of a shard's pool.
func poolMark(p Pool) mark {
	switch {
	case p.State == "down":
		return mark{levelBad, p.State}
	case p.Diagnosis == "" || p.Diagnosis == "fine":
		return mark{Word: "fine"}
	}
	return mark{levelWarn, p.Diagnosis}
}
