package cacheload

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

type collector struct {
	monitor *Monitor

	requests, hits, misses, errors, latency, slow *prometheus.Desc
}

// NewCollector exports what a Monitor measures.
func NewCollector(m *Monitor) prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("ringside_cache_server_"+name, help, append([]string{"server"}, labels...), nil)
	}
	const shared = " All sidecars report the same rate, so do not add them up."
	return &collector{
		monitor:  m,
		requests: desc("requests_total", "Commands that a cache server ran for all its clients, without probes."+shared),
		hits:     desc("hits_total", "Lookups that found their key on a cache server, without probes."+shared),
		misses:   desc("misses_total", "Lookups that did not find their key on a cache server, without probes."+shared),
		errors: desc("errors_total", "Requests of this sidecar's Redis clients that failed because a cache server was "+
			"unreachable or silent (unreachable), or answered with an error (reply).", "reason"),
		latency: desc("latency_seconds", "Median time of a successful probe in the last 5 s; NaN if there was none."),
		slow:    desc("slow", "1 while this sidecar finds a cache server slow."),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.requests, c.hits, c.misses, c.errors, c.latency, c.slow} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	counter := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, value, labels...)
	}
	for server, n := range c.monitor.counts() {
		counter(c.requests, float64(n.requests.sum), server)
		counter(c.hits, float64(n.hits.sum), server)
		counter(c.misses, float64(n.misses.sum), server)
		counter(c.errors, float64(n.unreachable), server, "unreachable")
		counter(c.errors, float64(n.errorReplies), server, "reply")
	}
	for server, l := range c.monitor.Loads(time.Now()) {
		latency, slow := math.NaN(), 0.0
		if l.Latency != Unknown {
			latency = l.Latency.Seconds()
		}
		if l.Pace != Normal {
			slow = 1
		}
		out <- prometheus.MustNewConstMetric(c.latency, prometheus.GaugeValue, latency, server)
		out <- prometheus.MustNewConstMetric(c.slow, prometheus.GaugeValue, slow, server)
	}
}
