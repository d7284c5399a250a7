package operator

import (
	"fmt"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

const (
	// Warning: a healthy cache server is still out of the ring, because it has lately failed several times.
	cacheFlaps admin.ProblemKind = "cache_flaps"
)

// flapWarnings says why healthy servers have not returned yet.
func flapWarnings(t *topology.Topology, statuses map[string]reconcile.Status) []admin.Problem {
	var all []admin.Problem
	for i := range t.Caches {
		c := &t.Caches[i]
		left := reconcile.StaysOut(t, c, statuses)
		if left == 0 {
			continue
		}
		detail := fmt.Sprintf("it has lately failed %d times, and returns if it stays healthy for another %v",
			statuses[c.Name].Outages, max(left.Round(time.Second), time.Second))
		all = append(all, cacheProblem(cacheFlaps, c.Name, "answers, but stays out of the ring", detail,
			"look for restarts in its log, slow commands in its SLOWLOG, and packet loss, or take it out for good with "+
				"`ringside cache remove "+c.Name+"`; the others serve its share meanwhile"))
	}
	return all
}
