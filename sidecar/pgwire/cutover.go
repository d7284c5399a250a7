package pgwire

import (
	"encoding/json"

	"ringside/internal/movepause"
)

// pauseForMove gives a mover's order to all loops, and returns their encoded report. It runs on none of them.
func (all *engines) pauseForMove(o *movepause.Order) []byte {
	reports, complete := gather(all, func(e *engine) movepause.Report { return e.txns.PauseForMove(o) })
	answer := movepause.Envelope{Report: movepause.Report{Busy: !complete}}
	for _, r := range reports {
		answer.Report.Add(r)
	}
	encoded, _ := json.Marshal(answer) // its fields always encode
	return encoded
}
