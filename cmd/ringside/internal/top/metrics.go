package top

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// scrape is the metrics of one sidecar at one time.
type scrape struct {
	at       time.Time
	families map[string]*dto.MetricFamily
}

func parseScrape(at time.Time, text []byte) (scrape, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	return scrape{at, families}, err
}

// labels are the labels of one series.
type labels map[string]string

// each calls f for every series of a metric, which is named without the prefix ringside_.
func (s scrape) each(name string, f func(labels, *dto.Metric)) {
	for _, m := range s.families["ringside_"+name].GetMetric() {
		l := labels{}
		for _, pair := range m.GetLabel() {
			l[pair.GetName()] = pair.GetValue()
		}
		f(l, m)
	}
}

func valueOf(m *dto.Metric) float64 {
	if c := m.GetCounter(); c != nil {
		return c.GetValue()
	}
	return m.GetGauge().GetValue()
}

// sumBy sums the series of a metric, grouped by the value of one label.
func (s scrape) sumBy(name, label string) map[string]float64 {
	out := map[string]float64{}
	s.each(name, func(l labels, m *dto.Metric) { out[l[label]] += valueOf(m) })
	return out
}

func (s scrape) sum(name string) float64 { return sumOf(s.sumBy(name, "")) }

// interval is two consecutive scrapes of one sidecar.
type interval struct{ before, now scrape }

func (i interval) seconds() float64 { return i.now.at.Sub(i.before.at).Seconds() }

// rates returns the increase of a counter per second, grouped by one label. A counter that has decreased was reset by a
// restart of the sidecar, and counts from 0.
func (i interval) rates(name, label string) map[string]float64 {
	seconds := max(i.seconds(), 1e-3)
	before, out := i.before.sumBy(name, label), map[string]float64{}
	for key, v := range i.now.sumBy(name, label) {
		if was := before[key]; was <= v {
			v -= was
		}
		out[key] = v / seconds
	}
	return out
}

func (i interval) rate(name string) float64 { return sumOf(i.rates(name, "")) }

// buckets is a cumulative histogram: the number of observations up to each upper bound.
type buckets map[float64]float64

// histograms returns the observations made during the interval, grouped by key.
func (i interval) histograms(name string, key func(labels) string) map[string]buckets {
	out := map[string]buckets{}
	add := func(s scrape, sign float64) {
		s.each(name, func(l labels, m *dto.Metric) {
			k := key(l)
			if out[k] == nil {
				out[k] = buckets{}
			}
			for _, b := range m.GetHistogram().GetBucket() {
				if !math.IsInf(b.GetUpperBound(), 1) { // the sample count stands for +Inf
					out[k][b.GetUpperBound()] += sign * float64(b.GetCumulativeCount())
				}
			}
			out[k][math.Inf(1)] += sign * float64(m.GetHistogram().GetSampleCount())
		})
	}
	add(i.now, 1)
	add(i.before, -1)
	for _, b := range out {
		if b[math.Inf(1)] < 0 { // the sidecar has restarted, so its histograms count from 0
			return interval{now: i.now}.histograms(name, key)
		}
	}
	return out
}

// quantile estimates the q-quantile, in seconds, by linear interpolation within its bucket. It returns false if the
// histogram is empty.
func (b buckets) quantile(q float64) (float64, bool) {
	total := b[math.Inf(1)]
	if total <= 0 {
		return 0, false
	}
	rank, low, below := q*total, 0.0, 0.0
	for _, bound := range slices.Sorted(maps.Keys(b)) {
		if b[bound] >= rank {
			if math.IsInf(bound, 1) {
				return low, true // the last bucket has only a lower bound
			}
			if b[bound] > below {
				low += (bound - low) * (rank - below) / (b[bound] - below)
			}
			return low, true
		}
		low, below = bound, b[bound]
	}
	return low, true
}

func sumOf(values map[string]float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum
}
