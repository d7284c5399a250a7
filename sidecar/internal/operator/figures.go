package operator

import (
	"time"

	"ringside/sidecar/admin"
)

// Latency returns the request histogram and the number of clients of both ports, which /history and /figures sample.
func (r *Reporter) Latency() (admin.Histogram, int) {
	l := r.Proxy.Latency()
	h := admin.Histogram{Counts: l.Counts}
	for _, bound := range l.Bounds {
		h.BoundsMS = append(h.BoundsMS, float64(bound)/float64(time.Millisecond))
	}
	if r.SQLStats == nil {
		return h, l.Clients
	}
	sql := r.SQLStats()
	for _, latency := range &sql.Total.Statements.ByRoute {
		for i := range h.Counts {
			h.Counts[i] += latency.Counts[i]
		}
	}
	clients, _ := sql.CountClients()
	return h, l.Clients + clients
}
