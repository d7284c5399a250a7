package operator

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/keyplace"
	"ringside/ring"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shares"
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

// NewShareCollectors export the part of the plain keys, and of the copies of rows, that each cache server gets.
func NewShareCollectors(h *topology.Holder) []prometheus.Collector {
	gauge := func(name, help string, vnodesOf func(shares.Shares) []int) prometheus.Collector {
		desc := prometheus.NewDesc("ringside_cache_server_"+name, help, []string{"server"}, nil)
		return &gaugeCollector{desc, func(set func(string, float64)) {
			t := h.Current()
			if t == nil {
				return
			}
			for i, vnodes := range vnodesOf(shares.Of(t, keyplace.Vnodes(t), len(t.Shards))) {
				set(t.Caches[i].Name, ring.Share(vnodes))
			}
		}}
	}
	return []prometheus.Collector{
		gauge("plain_share", "Share of database 0's plain keys that goes to a cache server, also while it is down; 0 to 1.",
			func(s shares.Shares) []int { return s.Plain }),
		gauge("row_share", "Share of the copies of rows that goes to a cache server; 0 to 1. Absent without shards.",
			func(s shares.Shares) []int { return s.Rows }),
	}
}

// Collectors export the progress of the hand-over from each cache server. They are 0 for a server that has none.
func (f *Forecaster) Collectors() []prometheus.Collector {
	gauge := func(name, help string, valueOf func(admin.HandoverProgress) float64) prometheus.Collector {
		desc := prometheus.NewDesc("ringside_handover_"+name, help, []string{"from"}, nil)
		return &gaugeCollector{desc, func(set func(string, float64)) {
			t := f.Topology.Current()
			if t == nil {
				return
			}
			values := map[string]float64{}
			for _, h := range f.handovers(t) {
				value := valueOf(h)
				if value == notEstimated {
					value = math.NaN()
				}
				values[h.From] += value
			}
			for _, c := range t.Caches {
				set(c.Name, values[c.Name])
			}
		}}
	}
	return []prometheus.Collector{
		gauge("copied_keys", "Keys that the running hand-over from a server has copied, whichever sidecar drives it.",
			func(h admin.HandoverProgress) float64 { return float64(h.Carried) }),
		gauge("expected_keys", "Estimate of all keys that the running hand-over from a server moves; NaN if unknown.",
			func(h admin.HandoverProgress) float64 { return float64(h.Total) }),
		gauge("remaining_seconds", "Estimate of the time until a server's hand-over has copied its keys; NaN if unknown.",
			func(h admin.HandoverProgress) float64 { return h.ETA }),
	}
}
