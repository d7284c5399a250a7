package compat

import (
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"ringside/internal/rig"
)

// addMetrics adds the name, the type and the labels of each metric that a sidecar shows now.
func addMetrics(t *testing.T, metrics set, s *rig.Sidecar) {
	t.Helper()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(s.Page("/metrics")))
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

// documentedMetrics reads the section Metrics of a release's manual, which a test of that release keeps complete.
func documentedMetrics(t *testing.T, release *build) set {
	t.Helper()
	above, section, _ := strings.Cut(release.read(t, release.metricsPage), "# Metrics\n")
	level := above[strings.LastIndex(above, "\n")+1:] + "# "
	section, _, _ = strings.Cut(section, "\n"+level)
	name, names := regexp.MustCompile("`([a-z_]+)[`{]"), set{}
	for _, entry := range release.metricsEntry.FindAllString(section, -1) {
		for _, found := range name.FindAllStringSubmatch(entry, -1) {
			names["ringside_"+strings.TrimPrefix(found[1], "ringside_")] = true
		}
	}
	if len(names) < 100 {
		t.Fatalf("only %d metrics were found in %s", len(names), release.metricsPage)
	}
	return names
}
