package operator

import (
	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard/origin"
)

// tableErrorCollector exports how many faults of the keyspaces' tables each shard has.
type tableErrorCollector struct {
	fleet *origin.Fleet
	desc  *prometheus.Desc
}

// NewTableErrorCollector returns the metric ringside_shard_table_errors.
func NewTableErrorCollector(fleet *origin.Fleet) prometheus.Collector {
	return &tableErrorCollector{fleet, prometheus.NewDesc("ringside_shard_table_errors",
		"Faults of the keyspaces' tables for which the shard refuses loads or writes.", []string{"shard"}, nil)}
}

// Describe implements prometheus.Collector.
func (c *tableErrorCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c *tableErrorCollector) Collect(out chan<- prometheus.Metric) {
	faults := map[string]int{}
	for _, problem := range c.fleet.Problems() {
		faults[problem.Shard]++
	}
	for _, pool := range c.fleet.Pools() {
		out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(faults[pool.Name]), pool.Name)
	}
}
