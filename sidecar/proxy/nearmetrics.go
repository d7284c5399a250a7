package proxy

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/nearcache"
)

// nearCounts are what one worker's near cache has done. Hits and misses are of the keys that are near.
type nearCounts struct {
	hits, misses                                [nearcache.Kinds]uint64
	fetches, renewals, invalidations, evictions uint64
	bytes                                       int // taken with the copy
}

func (c *nearCounts) add(o *nearCounts) {
	for kind := range c.hits {
		c.hits[kind] += o.hits[kind]
		c.misses[kind] += o.misses[kind]
	}
	c.fetches += o.fetches
	c.renewals += o.renewals
	c.invalidations += o.invalidations
	c.evictions += o.evictions
	c.bytes += o.bytes
}

type nearMetrics struct {
	hits, misses, fetches, renewals, invalidations, evictions, bytes *prometheus.Desc
}

func newNearMetrics(desc declareMetric) *nearMetrics {
	return &nearMetrics{
		hits:          desc("near_hits_total", "Near cache hits: row (also in row_hits_total) or plain.", "kind"),
		misses:        desc("near_misses_total", "Reads of near keys that this sidecar's memory could not answer.", "kind"),
		fetches:       desc("near_fetches_total", "Keys fetched from cache servers for the near cache."),
		renewals:      desc("near_renewals_total", "PINGs that renew a lease of the near cache."),
		invalidations: desc("near_invalidations_total", "Near copies dropped because a cache server reported their keys."),
		evictions:     desc("near_evictions_total", "Near copies dropped to make room."),
		bytes:         desc("near_bytes", "Memory that the near cache has taken, of limits.near_memory."),
	}
}

func (m *nearMetrics) collect(out chan<- prometheus.Metric, c *nearCounts) {
	counter := func(d *prometheus.Desc, n uint64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
	}
	for kind, label := range [nearcache.Kinds]string{nearcache.Rows: "row", nearcache.Plain: "plain"} {
		counter(m.hits, c.hits[kind], label)
		counter(m.misses, c.misses[kind], label)
	}
	counter(m.fetches, c.fetches)
	counter(m.renewals, c.renewals)
	counter(m.invalidations, c.invalidations)
	counter(m.evictions, c.evictions)
	out <- prometheus.MustNewConstMetric(m.bytes, prometheus.GaugeValue, float64(c.bytes))
}

// refusals has the words of the cache servers that refuse the near cache, by name. Safe for concurrent use.
type refusals struct {
	mu      sync.Mutex
	reasons map[string]string
}

// note reports whether the refusal is news.
func (r *refusals) note(server, reason string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reasons == nil {
		r.reasons = map[string]string{}
	}
	_, known := r.reasons[server]
	r.reasons[server] = reason
	return !known
}

func (r *refusals) forget(server string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.reasons, server)
}

// NearRefusal returns the words with which a cache server has refused the near cache when that last needed it, or "".
// Any goroutine.
func (s *Server) NearRefusal(server string) string {
	if t := s.deps.Topology.Current(); t == nil || !readsNear(t) {
		return ""
	}
	s.nearRefusals.mu.Lock()
	defer s.nearRefusals.mu.Unlock()
	return s.nearRefusals.reasons[server]
}
