package handover

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are the counters of a Carrier.
type metrics struct {
	carried, bytes, asked, waits prometheus.Counter
	dropped, rounds              prometheus.Counter
	killed, failures             prometheus.Counter
	step                         *prometheus.GaugeVec // from
}

func newMetrics(reg prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: "ringside_handover_" + name, Help: help})
	}
	m := &metrics{
		carried:  counter("carried_keys_total", "Plain keys that this sidecar copied to their new owner."),
		bytes:    counter("carried_bytes_total", "Size of the copied plain keys, as serialized by DUMP."),
		asked:    counter("asked_keys_total", "Plain keys that a command needed before they were copied (cluster format 1)."),
		waits:    counter("lease_waits_total", "Keys deferred because another sidecar was copying them."),
		dropped:  counter("dropped_keys_total", "Plain keys lost because their new owner was given up during the hand-over."),
		rounds:   counter("rounds_total", "Full scans of a hand-over's source."),
		killed:   counter("killed_connections_total", "Connections ended because their sidecar held up a hand-over."),
		failures: counter("failures_total", "Hand-over attempts that failed and were restarted."),
		step: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "ringside_handover_step",
			Help: "How far the hand-over of plain keys from a server has come: 0 open, 1 held, 2 handed, 3 ended."}, []string{"from"}),
	}
	counter("swept_keys_total", "Always 0: keys on a server that does not own them are counted, not deleted. See ringside_cache_stray_keys.")
	reg.MustRegister(m.step)
	return m
}
