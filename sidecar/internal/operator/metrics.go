package operator

import (
	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// gaugeCollector is a gauge with one label, whose values are read at each scrape.
type gaugeCollector struct {
	desc *prometheus.Desc
	read func(set func(label string, value float64))
}

// Describe implements prometheus.Collector.
func (c *gaugeCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c *gaugeCollector) Collect(out chan<- prometheus.Metric) {
	c.read(func(label string, value float64) {
		out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, value, label)
	})
}

// NewStrayCollector exports the numbers of stray keys that the topology records.
func NewStrayCollector(h *topology.Holder) prometheus.Collector {
	desc := prometheus.NewDesc("ringside_cache_stray_keys",
		"Keys on a cache server that does not own them, as last counted: at the first start, by a hand-over or by an adoption.",
		[]string{"server"}, nil)
	return &gaugeCollector{desc, func(set func(string, float64)) {
		if t := h.Current(); t != nil {
			for _, s := range t.Caches {
				set(s.Name, float64(s.Strays.Count))
			}
		}
	}}
}

// NewTableErrorCollector exports how many faults of the keyspaces' tables each shard has.
func NewTableErrorCollector(fleet *origin.Fleet) prometheus.Collector {
	desc := prometheus.NewDesc("ringside_shard_table_errors",
		"Faults of the keyspaces' tables for which the shard refuses loads or writes.", []string{"shard"}, nil)
	return &gaugeCollector{desc, func(set func(string, float64)) {
		faults := map[string]int{}
		for _, problem := range fleet.Problems() {
			faults[problem.Shard]++
		}
		for _, pool := range fleet.Pools() {
			set(pool.Name, float64(faults[pool.Name]))
		}
	}}
}
