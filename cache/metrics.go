package cache

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are the counters of a Cache. None has a label from the data.
type metrics struct {
	hits, misses, coalesced, rereads    prometheus.Counter
	fills, fillsRefused, released       prometheus.Counter
	poisonSeen, crowded, malformed      prometheus.Counter
	leaseWaits, leaseWaitsOver          prometheus.Counter
	woken, wakesLost, polled            prometheus.Counter
	waiting                             prometheus.Gauge
	refreshes, refreshesRefused         prometheus.Counter
	refreshesFailed                     prometheus.Counter
	carried, carryMisses, carryRefused  prometheus.Counter
	loads, loadErrors                   prometheus.Counter
	writes, writesFailed, writesUnknown prometheus.Counter
	writesRemembered                    prometheus.Counter
	cleanFailures, liftFailures         prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: "ringside_cache_" + name, Help: help})
	}
	waiting := prometheus.NewGauge(prometheus.GaugeOpts{Name: "ringside_cache_lease_waiting", Help: "Reads that wait for another sidecar's fill now."})
	reg.MustRegister(waiting)
	return &metrics{
		waiting:          waiting,
		hits:             counter("hits_total", "Reads that missed on the event loop and hit on the second look."),
		misses:           counter("misses_total", "Reads that found no entry and took the lease to fill it."),
		coalesced:        counter("coalesced_total", "Reads that joined another read of the same row in this sidecar."),
		rereads:          counter("rereads_total", "Coalesced reads that joined too late and had to be repeated."),
		fills:            counter("fills_total", "Entries filled."),
		fillsRefused:     counter("fills_refused_total", "Fills refused because a write or an eviction removed the lease."),
		released:         counter("leases_released_total", "Leases given back without a fill."),
		poisonSeen:       counter("poison_seen_total", "Reads that met a write in progress and loaded without filling."),
		crowded:          counter("poison_crowded_total", "Writes whose poison was merged because the row had too many writers."),
		malformed:        counter("malformed_entries_total", "Unreadable entries, which are deleted."),
		leaseWaits:       counter("lease_waits_total", "Reads that waited for another sidecar's fill."),
		leaseWaitsOver:   counter("lease_waits_timed_out_total", "Waits for another sidecar's fill that timed out."),
		woken:            counter("wakes_total", "Waits for another sidecar's fill that a notification ended."),
		wakesLost:        counter("wakes_lost_total", "Waits that timed out because the fill's notification was lost."),
		polled:           counter("lease_polls_total", "Waits that polled because they could not subscribe."),
		refreshes:        counter("refreshes_total", "Entries refreshed before they expired."),
		refreshesRefused: counter("refreshes_refused_total", "Refreshes discarded because of a write or an eviction."),
		refreshesFailed:  counter("refreshes_failed_total", "Refreshes that failed; the old value stays."),
		carried:          counter("carried_total", "Entries copied from their previous server in a ring change."),
		carryMisses:      counter("carry_misses_total", "Entries that the previous server lacked or could not deliver."),
		carryRefused:     counter("carry_refused_total", "Entries not copied because the previous server was already closed."),
		loads:            counter("loads_total", "Rows that reads requested from the shards."),
		loadErrors:       counter("load_errors_total", "Rows that could not be loaded."),
		writes:           counter("writes_total", "Writes committed and invalidated."),
		writesFailed:     counter("writes_failed_total", "Writes that wrote nothing."),
		writesUnknown:    counter("writes_unknown_total", "Writes with an unknown outcome, or committed but not invalidated in time."),
		writesRemembered: counter("writes_remembered_total", "Writes whose invalidation was queued in the shard's outbox."),
		cleanFailures:    counter("clean_failures_total", "Entries that could not be deleted in time after a commit."),
		liftFailures:     counter("lift_failures_total", "Failed writes whose poison was left to expire."),
	}
}

// serverMetrics are the counters by cache server. The series of a server go with it.
type serverMetrics struct {
	degraded *prometheus.CounterVec // server, reason
	refused  *prometheus.CounterVec // server
}

func newServerMetrics(reg prometheus.Registerer) *serverMetrics {
	m := &serverMetrics{
		degraded: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "ringside_cache_degraded_reads_total",
			Help: "Reads that bypassed an unusable cache server."}, []string{"server", "reason"}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "ringside_cache_incarnation_refused_total",
			Help: "Connections dropped because they reached an unexpected server process."}, []string{"server"}),
	}
	reg.MustRegister(m.degraded, m.refused)
	return m
}

// expect begins the series of a server at 0, so that the first time something happens is seen as an increase.
func (m *serverMetrics) expect(server string) {
	m.refused.WithLabelValues(server)
	for _, why := range []string{"unreachable", "timeout", "suspended"} { // the usual ones
		m.degraded.WithLabelValues(server, why)
	}
}

func (m *serverMetrics) forget(server string) {
	m.degraded.DeletePartialMatch(prometheus.Labels{"server": server})
	m.refused.DeleteLabelValues(server)
}
