package reconcile

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

type healthMetrics struct {
	up      *prometheus.GaugeVec
	votes   *prometheus.GaugeVec
	seconds *prometheus.HistogramVec
}

func newHealthMetrics(reg prometheus.Registerer) *healthMetrics {
	label := []string{"server"}
	m := &healthMetrics{
		up: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ringside_cache_server_up",
			Help: "1 while this sidecar's probes of a cache server succeed."}, label),
		votes: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ringside_cache_server_votes",
			Help: "Sidecars that vote against a cache server."}, label),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "ringside_cache_probe_seconds",
			Help:                        "Histogram of probe times, including failed probes.",
			Buckets:                     []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .2, .4},
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}, label),
	}
	reg.MustRegister(m.up, m.votes, m.seconds)
	return m
}

func (m *healthMetrics) forget(server string) {
	m.up.DeleteLabelValues(server)
	m.votes.DeleteLabelValues(server)
	m.seconds.DeleteLabelValues(server)
}

type ringMetrics struct {
	commits *prometheus.CounterVec
	failed  prometheus.Counter
}

func newRingMetrics(reg prometheus.Registerer, changing func() bool) *ringMetrics {
	m := &ringMetrics{
		commits: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "ringside_ring_changes_total",
			Help: "Automatic ring changes: down, return, join, adopt, keep, address, sentinel, finish or overtake."}, []string{"change"}),
		failed: prometheus.NewCounter(prometheus.CounterOpts{Name: "ringside_ring_change_failures_total",
			Help: "Automatic ring changes that failed because the catalog or a cache server did not answer."}),
	}
	for _, kind := range []string{"down", "return", "join", "adopt", "finish", "overtake", "keep", "address", "sentinel"} {
		m.commits.WithLabelValues(kind) // export 0, so that the first change shows as an increase
	}
	reg.MustRegister(m.commits, m.failed, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringside_ring_changing",
		Help: "1 while a change of the cache servers is being carried out."}, func() float64 {
		if changing() {
			return 1
		}
		return 0
	}))
	return m
}
