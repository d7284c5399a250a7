package pgwire

import (
	"encoding/json"

	"ringside/internal/movepause"
)

// pauseForMove puts in force on all event loops an order to pause transactions, which a move of rows or a migration has
// sent. It returns the loops' combined report on their open transactions, as JSON. It waits for the loops, so it must
// not run on one.
func (all *engines) pauseForMove(o *movepause.Order) []byte {
	reports, complete := gather(all, func(e *engine) movepause.Report { return e.txns.PauseForMove(o) })
	answer := movepause.Envelope{Report: movepause.Report{Busy: !complete}}
	for _, r := range reports {
		answer.Report.Add(r)
	}
	encoded, _ := json.Marshal(answer) // Marshal cannot fail for this type.
	return encoded
}
