package operator

import (
	"time"

	"ringside/sidecar/admin"
)

// Latency returns the request histogram and the number of clients, which /history and /figures sample.
func (r *Reporter) Latency() (admin.Histogram, int) {
	l := r.Proxy.Latency()
	h := admin.Histogram{Counts: l.Counts}
	for _, bound := range l.Bounds {
		h.BoundsMS = append(h.BoundsMS, float64(bound)/float64(time.Millisecond))
	}
	return h, l.Clients
}
