package tables

import (
	"time"

	"ringside/internal/tabletoken"
)

// Usage is a sidecar's answer to a Tuner.
type Usage struct {
	Boot   string                              `json:"boot"` // tells its process from other runs
	Totals map[tabletoken.ID]tabletoken.Counts `json:"totals"`
	Reads  map[tabletoken.ID]tabletoken.Reads  `json:"reads,omitempty"`
}

// traffic is what all sidecars have counted for one table in one round.
type traffic struct {
	tabletoken.Counts
	reads tabletoken.Reads
}

// commits takes the larger count: the WAL has the sidecars' commits too, but may not be read.
func (t traffic) commits() uint64 { return max(t.Commits, t.Logged) }

// round is the traffic between two polls.
type round struct {
	took   time.Duration
	tables map[tabletoken.ID]traffic
}

func (r round) of(table string) traffic { return r.tables[tabletoken.Of(table)] }

// busy reports whether a table was both written and missed.
func (r round) busy() bool {
	for _, t := range r.tables {
		if t.commits() > 0 && t.Misses > 0 {
			return true
		}
	}
	return false
}

// meter turns the sidecars' totals into rounds. The zero value has read none.
type meter struct {
	at      time.Time
	answers map[string]Usage
}

// read returns the round since all sidecars last answered. That is not whole if it lacks an answer, or has a sidecar's
// first one: the counts that are not known may be the hits.
func (m *meter) read(answers map[string]Usage, incomplete bool, now time.Time) (r round, whole bool) {
	if incomplete {
		return round{}, false
	}
	last := *m
	*m = meter{now, answers}
	r = round{now.Sub(last.at), map[tabletoken.ID]traffic{}}
	for name, answer := range answers {
		before, known := last.answers[name]
		if !known || before.Boot != answer.Boot {
			return round{}, false
		}
		for id, is := range answer.Totals {
			sum, was := r.tables[id], before.Totals[id]
			sum.Commits += is.Commits - was.Commits
			sum.Logged += is.Logged - was.Logged
			sum.Hits += is.Hits - was.Hits
			sum.WideHits += is.WideHits - was.WideHits
			sum.Misses += is.Misses - was.Misses
			if sum.reads == nil {
				sum.reads = tabletoken.Reads{}
			}
			for confining, reads := range answer.Reads[id] {
				sum.reads[confining] += reads - before.Reads[id][confining]
			}
			r.tables[id] = sum
		}
	}
	return r, true
}
