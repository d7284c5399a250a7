package main

import "testing"

func TestNumberAfter(t *testing.T) {
	const text = `number of transactions actually processed: 23456
number of failed transactions: 0 (0.000%)
tps = 11728.250000 (without initial connection time)
# HeapAlloc = 8123456
# Stack = 655360 / 700000
`
	for prefix, want := range map[string]float64{
		"number of transactions actually processed: ": 23456, "tps = ": 11728.25, "# HeapAlloc = ": 8123456,
		"# Stack = ": 655360, "number of failed transactions: ": 0, "latency average = ": 0,
	} {
		if got, err := numberAfter(prefix, text); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: %v, %v; want %v", prefix, got, err, want)
		}
	}
}

func TestMetricSum(t *testing.T) {
	const page = "# HELP hits_total Hits.\nhits_total{kind=\"a b\"} 2\nhits_total{kind=\"c\"} 1e+06\nhits 5\n"
	for name, want := range map[string]float64{"hits_total": 1_000_002, "hits": 5, "misses": 0} {
		if got := metricSum(name, page); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}
