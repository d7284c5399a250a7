package compat

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"ringside/internal/localcluster"
)

// addMetrics adds the name, the type and the labels of each metric that a sidecar shows now.
func addMetrics(t *testing.T, metrics set, s *localcluster.Sidecar) {
	t.Helper()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(get(t, s, "/metrics")))
	if err != nil {
		t.Fatal(err)
	}
	for name, family := range families {
		metrics[name] = true
		metrics[name+" as a "+strings.ToLower(family.GetType().String())] = true
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				metrics[name+" with the label "+label.GetName()] = true
			}
		}
	}
}

// counter returns the value of a series, given with its labels; 0 if the sidecar does not show it yet.
func counter(t *testing.T, s *localcluster.Sidecar, series string) int {
	t.Helper()
	for line := range bytes.Lines(get(t, s, "/metrics")) {
		if value, ok := bytes.CutPrefix(line, []byte(series+" ")); ok {
			return int(decode[float64](t, value))
		}
	}
	return 0
}

// documentedMetrics reads the section Metrics of a release's manual, which a test of that release keeps complete.
func documentedMetrics(t *testing.T, release *build) set {
	t.Helper()
	above, section, _ := strings.Cut(release.read(t, release.metricsPage), "# Metrics\n")
	level := above[strings.LastIndex(above, "\n")+1:] + "# "
	section, _, _ = strings.Cut(section, "\n"+level)
	name, names := regexp.MustCompile("`([a-z_]+)[`{]"), set{}
	for _, entry := range release.metricsEntry.FindAllString(section, -1) {
		for _, found := range name.FindAllStringSubmatch(entry, -1) {
			names["ringside_"+found[1]] = true
		}
	}
	if len(names) < 100 {
		t.Fatalf("only %d metrics were found in %s", len(names), release.metricsPage)
	}
	return names
}
