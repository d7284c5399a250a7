package check

import "ringside/internal/pgcatalog"

// WithheldFunction is the kind of the findings of Withheld, which have no Table.
const WithheldFunction Kind = "functions"

// Use is what a cluster asks of one shard's server.
type Use struct {
	Shards                     int
	Follows, Results, Replicas bool // its WAL is to be read; there are cached tables; it has replicas
}

// Withheld returns the finding for a feature that lacks functions of the server; none if it works.
func Withheld(w pgcatalog.Withheld, feature pgcatalog.Feature) []Finding {
	lacking := w.From(feature)
	if lacking == nil {
		return nil
	}
	return []Finding{{Kind: WithheldFunction, Message: lacking.Cause() + ", so " + string(feature), Cure: lacking.Cure()}}
}

// Lost returns the features that a server would have but for the functions that it withholds.
func Lost(s pgcatalog.Server) (lost []pgcatalog.Feature) {
	for _, f := range s.Withheld.Features() {
		ofLogicalWAL := f == pgcatalog.Results || f == pgcatalog.Following || f == pgcatalog.SlotUpkeep
		if s.WALLevel == "logical" || !ofLogicalWAL {
			lost = append(lost, f)
		}
	}
	return lost
}

// Weigh says what the loss of a feature means: Wrong if statements may fail, Conditional if the cluster works without
// something that it would use, and otherwise Note.
func (u Use) Weigh(lost pgcatalog.Feature) Level {
	var used bool
	switch lost {
	case pgcatalog.Serving:
		return Wrong
	case pgcatalog.Results:
		if u.Results {
			return Wrong
		}
	case pgcatalog.Following, pgcatalog.SlotUpkeep:
		used = u.Follows
	case pgcatalog.Guards, pgcatalog.Copies, pgcatalog.Moves, pgcatalog.Standbys, pgcatalog.Failovers:
		used = u.Shards > 1
	case pgcatalog.Replicas:
		used = u.Replicas
	case pgcatalog.Unblocking, pgcatalog.Logins:
		used = true
	}
	if used {
		return Conditional
	}
	return Note
}
