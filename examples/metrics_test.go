package examples

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"go.yaml.in/yaml/v3"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

const (
	metricsReference = "../docs/reference/metrics.md"
	runbook          = "docs/operate/runbook.md"
)

// checkMetrics looks at the metrics of real sidecars: how they are named, that all of them are explained, and that what the dashboard and the alerts ask for exists.
func checkMetrics(t *testing.T, c *localcluster.Cluster) {
	names := map[string]bool{}
	for _, s := range c.Sidecars {
		text := metrics(t, s, "text/plain")
		problems, err := promlint.New(strings.NewReader(text)).Lint()
		if err != nil || len(problems) > 0 {
			t.Errorf("%v: %v", err, problems)
		}
		for _, found := range regexp.MustCompile(`(?m)^# TYPE (\S+)`).FindAllStringSubmatch(text, -1) {
			names[found[1]] = true
		}
	}
	if len(names) < 100 {
		t.Fatalf("only %d metrics", len(names))
	}
	checkNative(t, c.Sidecars[0])
	checkExplained(t, names)
	checkAsked(t, names)
}

// metrics asks a sidecar for its metrics in a format.
func metrics(t *testing.T, s *localcluster.Sidecar, format string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.Admin+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.Header.Set("Accept", format)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("%s: %v", res.Status, err)
	}
	return string(body)
}

// checkNative: histograms have native buckets for whoever asks for them, and the classic ones too. The event loops count by themselves, in classic ones.
func checkNative(t *testing.T, s *localcluster.Sidecar) {
	t.Helper()
	const format = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
	decoder := expfmt.NewDecoder(strings.NewReader(metrics(t, s, format)), expfmt.NewFormat(expfmt.TypeProtoDelim))
	native := 0
	for {
		var family dto.MetricFamily
		err := decoder.Decode(&family)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		name := family.GetName()
		if family.GetType() != dto.MetricType_HISTOGRAM || !strings.HasPrefix(name, "ringside_") {
			continue
		}
		for _, m := range family.GetMetric() {
			h := m.GetHistogram()
			if len(h.GetBucket()) == 0 {
				t.Errorf("%s%v has no classic buckets", name, m.GetLabel())
			}
			ofLoop := name == "ringside_request_duration_seconds" || name == "ringside_sql_statement_duration_seconds"
			if !ofLoop && h.Schema == nil {
				t.Errorf("%s%v has no native buckets", name, m.GetLabel())
			}
			if h.Schema != nil && h.GetSampleCount() > 0 && len(h.GetPositiveSpan()) > 0 {
				native++
			}
		}
	}
	if native < 3 {
		t.Errorf("%d histograms have something in native buckets", native)
	}
}

// checkExplained: the reference lists each metric, and no other.
func checkExplained(t *testing.T, names map[string]bool) {
	t.Helper()
	text, err := os.ReadFile(metricsReference)
	if err != nil {
		t.Fatal(err)
	}
	explained := map[string]bool{}
	for _, found := range regexp.MustCompile("(?m)^\\| `(ringside_[a-z_]+)").FindAllStringSubmatch(string(text), -1) {
		explained[found[1]] = true
	}
	for name := range names {
		if strings.HasPrefix(name, "ringside_") && !explained[name] {
			t.Errorf("%s is not explained in %s", name, metricsReference)
		}
	}
	// There only while keys are handed over, only for replicas (shard/origin looks for those), and only on the sidecar
	// that balances (package sidecar looks for that).
	occasional := []string{
		"ringside_handover_step", "ringside_shard_replica_up", "ringside_shard_replica_loads_total",
		"ringside_balancer_load_ratio",
	}
	for name := range explained {
		if !names[name] && !slices.Contains(occasional, name) {
			t.Errorf("%s explains %s, which no sidecar has", metricsReference, name)
		}
	}
}

// dashboard is what is looked at of a dashboard.
type dashboard struct {
	Panels []struct {
		ID          int
		Type        string
		Title       string
		Description string
		Targets     []struct{ Expr string }
	}
	Templating struct {
		List []struct {
			Name  string
			Query any
		}
	}
}

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	return rig.Decode[dashboard](t, read(t, "grafana/ringside.json"))
}

// checkAsked: what the dashboard and the alerts ask for exists, and each alert is explained.
func checkAsked(t *testing.T, names map[string]bool) {
	t.Helper()
	board := readDashboard(t)
	ids := map[int]bool{}
	for _, p := range board.Panels {
		if ids[p.ID] {
			t.Errorf("two panels have the id %d", p.ID)
		}
		ids[p.ID] = true
		if p.Type == "row" {
			continue
		}
		if p.Title == "" || p.Description == "" || len(p.Targets) == 0 {
			t.Errorf("panel %d (%s) has no title, no description or no query", p.ID, p.Title)
		}
		for _, target := range p.Targets {
			exist(t, "panel "+p.Title, target.Expr, names)
		}
	}
	for _, v := range board.Templating.List {
		exist(t, "variable "+v.Name, fmt.Sprint(v.Query), names)
	}
	alerts, err := os.ReadFile("prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	exist(t, "an alert", string(alerts), names)
}

// checkQueries: the dashboard's queries, the alerts and the Prometheus configuration are valid.
func checkQueries(t *testing.T) {
	t.Helper()
	// promtool reads rules, so each query becomes one.
	rules := "groups:\n- name: dashboard\n  rules:\n"
	for _, p := range readDashboard(t).Panels {
		for i, target := range p.Targets {
			expr := strings.NewReplacer("$__rate_interval", "5m", "$job", ".+", "$instance", ".+").Replace(target.Expr)
			rules += fmt.Sprintf("  - record: panel_%d_%d\n    expr: %q\n", p.ID, i, expr)
		}
	}
	queries := filepath.Join(t.TempDir(), "dashboard.yml")
	if err := os.WriteFile(queries, []byte(rules), 0o644); err != nil {
		t.Fatal(err)
	}
	said(t, run(t, ".", nil, "promtool", "check", "rules", queries), "SUCCESS")
	said(t, run(t, ".", nil, "promtool", "check", "rules", "prometheus/alerts.yml"), "SUCCESS")
	said(t, run(t, ".", nil, "promtool", "test", "rules", "prometheus/alerts_test.yml"), "SUCCESS")
	said(t, run(t, ".", nil, "promtool", "check", "config", "prometheus/prometheus.yml"), "SUCCESS")
}

// exist fails if a text names metrics that there are not.
func exist(t *testing.T, where, text string, names map[string]bool) {
	t.Helper()
	asked := map[string]bool{}
	for _, found := range regexp.MustCompile(`\b(?:ringside|go|process)_[a-z0-9_]+`).FindAllString(text, -1) {
		asked[found] = true
	}
	if len(asked) == 0 && where != "variable datasource" {
		t.Errorf("%s asks for no metric: %s", where, text)
	}
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		if !names[name] && !names[strings.TrimSuffix(name, "_bucket")] && !names[strings.TrimSuffix(name, "_sum")] && !names[strings.TrimSuffix(name, "_count")] {
			t.Errorf("%s asks for %s, which no sidecar has", where, name)
		}
	}
}

// TestEachAlertHasAnAction guards that every alert says what to do, and links to a heading of the runbook.
func TestEachAlertHasAnAction(t *testing.T) {
	t.Parallel()
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Labels      map[string]string
				Annotations map[string]string
			}
		}
	}
	rig.Must(t, yaml.Unmarshal([]byte(read(t, "prometheus/alerts.yml")), &file))
	links := runbookLinks(t)
	alerts := 0
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			alerts++
			if rule.Labels["severity"] == "" {
				t.Errorf("%s has no severity", rule.Alert)
			}
			for _, key := range []string{"summary", "action"} {
				if strings.TrimSpace(rule.Annotations[key]) == "" {
					t.Errorf("%s has no %s", rule.Alert, key)
				}
			}
			if link := rule.Annotations["runbook"]; !links[link] {
				t.Errorf("%s links to %q, which is no heading of the runbook", rule.Alert, link)
			}
		}
	}
	if alerts < 20 {
		t.Errorf("only %d alerts were found", alerts)
	}
}

// runbookLinks returns the link to each heading of the runbook, as a path from the repository's root with an anchor.
func runbookLinks(t *testing.T) map[string]bool {
	t.Helper()
	toAnchor := strings.NewReplacer(" ", "-", ",", "")
	links := map[string]bool{}
	for _, found := range regexp.MustCompile(`(?m)^##+ (.+)$`).FindAllStringSubmatch(read(t, "../"+runbook), -1) {
		links[runbook+"#"+toAnchor.Replace(strings.ToLower(found[1]))] = true
	}
	return links
}
