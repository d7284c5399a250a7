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

// documentedMetrics reads the table in a build's docs/OPERATIONS.md, which a test of that build keeps complete.
func documentedMetrics(t *testing.T, b *build) set {
	t.Helper()
	_, table, _ := strings.Cut(b.read(t, "docs/OPERATIONS.md"), "\n## Metrics\n")
	table, _, _ = strings.Cut(table, "\n## ")
	name, names := regexp.MustCompile("`([a-z_]+)[`{]"), set{}
	for line := range strings.Lines(table) {
		if first, _, _ := strings.Cut(line, " | "); strings.HasPrefix(first, "| `") {
			for _, found := range name.FindAllStringSubmatch(first, -1) {
				names["ringside_"+found[1]] = true
			}
		}
	}
	if len(names) < 100 {
		t.Fatalf("only %d metrics were found in the table", len(names))
	}
	return names
}
