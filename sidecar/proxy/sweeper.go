package proxy

import (
	"time"

	"ringside/resp"
)

// sweeper runs the commands about all keys of a spread database for one worker: SCAN (scan.go), RANDOMKEY
// (randomkey.go), and KEYS, DBSIZE and the flushes (sweep.go).
type sweeper struct {
	worker *worker
	plan   *scanPlan // how SCAN goes through the servers of the worker's topology; nil until a client scans
}

// Sweeps are commands that go through all names of the servers. Each costs every server about a third of a microsecond
// per name, in pieces of under a millisecond, and this loop a tenth of that.
const (
	// sliceCount is the COUNT of their SCANs.
	sliceCount = "1000"
	// maxSweeps is how many may be under way in this sidecar.
	maxSweeps = 8
)

const errManySweeps = resp.Refusal("OVERLOADED too many commands that go through all keys are under way in this sidecar")

// begin counts a command that goes through all names; false, refused, when there are too many. A caller that
// gets true must call end.
func (sw *sweeper) begin(cl *client) bool {
	w := sw.worker
	if w.server.sweeps.Add(1) > maxSweeps {
		w.server.sweeps.Add(-1)
		cl.refuse(w, errManySweeps)
		return false
	}
	cl.hold()
	return true
}

// end completes the request of a sweep.
func (sw *sweeper) end(r *request, reply []byte, err error) {
	w := sw.worker
	w.server.sweeps.Add(-1)
	cl := r.client
	if err != nil {
		w.fail(r, err)
	} else {
		w.finish(r, reply)
	}
	if cl != nil {
		cl.release()
	}
}

func (sw *sweeper) deadline() int64 {
	w := sw.worker
	return w.now + int64(w.server.live().SweepTimeout)
}

// tooLong is the error of a sweep that has not come to its end.
func tooLong(limit time.Duration, hint string) error {
	return resp.Refusal("ERR not done after " + limit.String() + hint)
}
