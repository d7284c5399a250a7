package origin

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics are the fleet's time series. What a pool counts anyway is read when it is asked for; only durations are recorded as they occur.
type metrics struct {
	pools   func() []PoolStats
	seconds *prometheus.HistogramVec
	batch   *prometheus.HistogramVec
	relayed *prometheus.CounterVec

	limit, inUse, idle, waiting, oldest, up, served, shed, spare, refused, locked, outbox, outboxOldest *prometheus.Desc

	replicaUp, replicaLoads *prometheus.Desc

	pooled, shortfall, setupError *prometheus.Desc
}

func newMetrics(reg prometheus.Registerer, pools func() []PoolStats) *metrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("ringside_shard_"+name, help, append([]string{"shard"}, labels...), nil)
	}
	m := &metrics{
		pools: pools,
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:                        "ringside_shard_operation_seconds",
			Help:                        "Histogram of the time from admission to the shard's answer: load, write or poll.",
			Buckets:                     prometheus.ExponentialBuckets(0.0005, 2, 14),
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}, []string{"shard", "op"}),
		batch: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:                        "ringside_shard_load_keys",
			Help:                        "Histogram of rows per load; concurrent misses share one statement.",
			Buckets:                     prometheus.ExponentialBuckets(1, 2, 11),
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}, []string{"shard"}),
		relayed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "ringside_shard_relayed_polls_total",
			Help: "Answers that this sidecar has taken from the polls of other sidecars.",
		}, []string{"shard"}),
		limit:   desc("sessions_limit", "Sessions that this sidecar may hold."),
		inUse:   desc("sessions_in_use", "Sessions in use by requests."),
		idle:    desc("sessions_idle", "Sessions open and idle."),
		waiting: desc("queue_waiting", "Requests waiting for a session."),
		oldest:  desc("queue_oldest_seconds", "How long the first waiting request has waited."),
		up:      desc("up", "1 while the shard can be reached."),
		served:  desc("admitted_total", "Requests that got a session."),
		shed:    desc("shed_total", "Requests refused in the queue, by reason: full or late.", "reason"),
	}
	m.spare = desc("spare_total", "Background refreshes and comparisons, by outcome: admitted or shed.", "outcome")
	m.refused = desc("sessions_refused_total", "Sessions not opened because the shard's connection budget was used up.")
	m.locked = desc("locked_total", "Statements that hit the lock timeout or a deadlock.")
	m.outbox = desc("outbox_rows", "Rows whose cached copies are still to be deleted; normally 0.")
	m.outboxOldest = desc("outbox_oldest_seconds", "Age of the oldest row in the outbox.")
	m.replicaUp = desc("replica_up", "1 while a replica can be reached and kept up with the last load.", "replica")
	m.replicaLoads = desc("replica_loads_total", "Loads meant for a replica: served, or sent to the primary as behind, failed or changed.", "replica", "outcome")
	m.pooled = desc("pooled", "1 if the dsn leads to a transaction pooler, whose pool size is the budget.")
	m.shortfall = desc("slots_short", "By how many the sidecars outnumber the slots, if this one lately got none.")
	m.setupError = desc("setup_error", "1 while the shard's database, role or dsn has a fault that an operator must fix.")
	reg.MustRegister(m, m.seconds, m.batch, m.relayed)
	return m
}

func (m *metrics) timings(shard string) poolTimings {
	return poolTimings{
		load:  m.seconds.WithLabelValues(shard, "load"),
		write: m.seconds.WithLabelValues(shard, "write"),
		poll:  m.seconds.WithLabelValues(shard, "poll"),
		batch: m.batch.WithLabelValues(shard),

		relayed: m.relayed.WithLabelValues(shard),
	}
}

// forget drops the series of a shard that was removed.
func (m *metrics) forget(shard string) {
	m.seconds.DeletePartialMatch(prometheus.Labels{"shard": shard})
	m.batch.DeletePartialMatch(prometheus.Labels{"shard": shard})
	m.relayed.DeletePartialMatch(prometheus.Labels{"shard": shard})
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		m.limit, m.inUse, m.idle, m.waiting, m.oldest, m.up, m.served, m.shed, m.spare, m.refused, m.locked,
		m.outbox, m.outboxOldest, m.replicaUp, m.replicaLoads, m.pooled, m.shortfall, m.setupError,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	for _, p := range m.pools() {
		gauge := func(d *prometheus.Desc, v float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, append([]string{p.Name}, labels...)...)
		}
		counter := func(d *prometheus.Desc, v uint64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), append([]string{p.Name}, labels...)...)
		}
		gauge(m.limit, float64(p.Limit))
		gauge(m.inUse, float64(p.InUse))
		gauge(m.idle, float64(p.Idle))
		gauge(m.waiting, float64(p.Waiting))
		gauge(m.oldest, p.OldestWait.Seconds())
		gauge(m.up, oneIf(p.DownSince.IsZero()))
		gauge(m.pooled, oneIf(p.Pooled))
		gauge(m.shortfall, float64(p.Shortfall))
		gauge(m.setupError, oneIf(p.SetupError != ""))
		gauge(m.outbox, float64(p.Outbox))
		gauge(m.outboxOldest, p.OldestRow.Seconds())
		counter(m.served, p.Served)
		counter(m.shed, p.ShedFull, "full")
		counter(m.shed, p.ShedLate, "late")
		counter(m.spare, p.Spared, "admitted")
		counter(m.spare, p.SpareShed, "shed")
		counter(m.refused, p.Refused)
		counter(m.locked, p.Locked)
		for _, r := range p.Replicas {
			gauge(m.replicaUp, oneIf(r.Fault == ""), r.Name)
			counter(m.replicaLoads, r.Loads.Served, r.Name, "served")
			counter(m.replicaLoads, r.Loads.Behind, r.Name, "behind")
			counter(m.replicaLoads, r.Loads.Changed, r.Name, "changed")
			counter(m.replicaLoads, r.Loads.Failed, r.Name, "failed")
		}
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// since observes the time that passed since start.
func since(o prometheus.Observer, start time.Time) { o.Observe(time.Since(start).Seconds()) }
