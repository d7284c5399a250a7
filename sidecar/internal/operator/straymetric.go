package operator

import (
	"github.com/prometheus/client_golang/prometheus"

	"ringside/sidecar/topology"
)

// strayCollector exports the numbers of stray keys that the topology records.
type strayCollector struct {
	topology *topology.Holder
	desc     *prometheus.Desc
}

// NewStrayCollector returns the metric ringside_cache_stray_keys.
func NewStrayCollector(h *topology.Holder) prometheus.Collector {
	return &strayCollector{h, prometheus.NewDesc("ringside_cache_stray_keys",
		"Keys on a cache server that does not own them, as last counted: at the first start, by a hand-over or by an adoption.",
		[]string{"server"}, nil)}
}

// Describe implements prometheus.Collector.
func (c *strayCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c *strayCollector) Collect(out chan<- prometheus.Metric) {
	if t := c.topology.Current(); t != nil {
		for _, s := range t.Caches {
			out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(s.Strays.Count), s.Name)
		}
	}
}
