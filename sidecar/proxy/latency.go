package proxy

import (
	"slices"
	"time"
)

// Latency is the histogram of the time from a request to its reply, over all event loops since the start.
type Latency struct {
	Bounds  []time.Duration // the upper bound of each bucket but the last, which has none
	Counts  []uint64        // the requests in each bucket
	Clients int             // connections now
}

// Latency waits for the event loops as Counts does, and likewise leaves out a loop that is late.
func (s *Server) Latency() Latency {
	sum := s.gather()
	return Latency{Bounds: slices.Clone(latencyBounds[:]), Counts: sum.latency[:], Clients: sum.clients}
}
