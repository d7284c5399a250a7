package pgwire

import (
	"encoding/json"

	"ringside/internal/movepause"
)

// pauseForMove has all event loops start, change or end a pause of transactions as o says, for a move of rows between
// shards or for a migration. It returns a movepause.Envelope in JSON, which says whether any loop still has an open
// transaction that the sender should wait for, or a paused one that may hold locks. If a loop does not answer in time,
// the report is Busy. pauseForMove waits for the loops, so it must not run on one.
func (all *engines) pauseForMove(o *movepause.Order) []byte {
	reports, complete := gather(all, func(e *engine) movepause.Report { return e.txns.PauseForMove(o) })
	answer := movepause.Envelope{Report: movepause.Report{Busy: !complete}}
	for _, r := range reports {
		answer.Report.Add(r)
	}
	encoded, _ := json.Marshal(answer) // Marshal cannot fail for this type.
	return encoded
}
