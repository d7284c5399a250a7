package sidecar

import (
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/rig/refpage"
)

// metricSections groups the metrics by the start of their names. The first match counts.
var metricSections = []struct{ title, prefixes string }{
	{"Process", "build|topology|panics|config"},
	{"Redis port", "commands|request|error|slow|sweeps|client|blocked|subscriptions|messages"},
	{"SQL port", "sql"},
	{"Two-phase commits", "twophase"},
	{"Cache servers", "upstream|private|subscription_|cache_server|cache_probe|cache_incarnation"},
	{"Ring changes", "ring|handover|plain_keys|cache_carr|cache_stray"},
	{"Row cache", "row|cache|outbox"},
	{"Near cache", "near"},
	{"Shards", "shard"},
	{"Invalidation", "cdc|verified|stale"},
	{"Moves and the balancer", "move|balancer"},
	{"Gossip", "gossip"},
}

func TestReferencePageOfMetrics(t *testing.T) {
	rows := metricRows(t)
	var page strings.Builder
	for _, section := range metricSections {
		fmt.Fprintf(&page, "\n## %s\n\n| Metric | Labels | Meaning |\n|---|---|---|\n", section.title)
		belongs := regexp.MustCompile("^\\| `ringside_(" + section.prefixes + ")").MatchString
		for _, row := range rows {
			if belongs(row) {
				page.WriteString(row)
			}
		}
		rows = slices.DeleteFunc(rows, belongs)
	}
	if len(rows) > 0 {
		t.Fatalf("these metrics belong to no section:\n%s", strings.Join(rows, ""))
	}
	refpage.Check(t, "../docs/reference/metrics.md", page.String())
}

// metricRows wires a sidecar with every component, and returns a table row for each metric that it registers.
func metricRows(t *testing.T) (rows []string) {
	cfg := load(t, t.TempDir(), `
gossip: { listen: "127.0.0.1:0" }
caches: [{ name: c1, addr: "127.0.0.1:1" }]
catalog: { dsn: "postgres://app@127.0.0.1:1/app" }
shards: [{ name: s1, dsn: "postgres://app@127.0.0.1:1/app" }]
keyspaces: [{ name: user, pattern: "user:{id:int}", table: users, ttl: 1m }]
postgres: { users: [{ name: app, password: app }] }
`)
	registry, with := prometheus.NewRegistry(), defaultSeams()
	with.newRegistry = func() *prometheus.Registry { return registry }
	if _, err := wire(cfg, "v0", slog.New(slog.DiscardHandler), with); err != nil {
		t.Fatal(err)
	}
	descriptors := make(chan *prometheus.Desc)
	go func() {
		defer close(descriptors)
		registry.Describe(descriptors)
	}()
	// A descriptor reveals its fields only through String.
	fields := regexp.MustCompile(`fqName: "(\w+)", help: (".*"), unit: .* constLabels: \{(\w*).* variableLabels: \{(.*?)\}`)
	for d := range descriptors {
		found := fields.FindStringSubmatch(d.String())
		if found == nil {
			t.Errorf("cannot parse %s", d)
		} else if strings.HasPrefix(found[1], "ringside_") {
			help, _ := strconv.Unquote(found[2]) // String has quoted it
			labels := strings.ReplaceAll(strings.Trim(found[3]+","+found[4], ","), ",", ", ")
			rows = append(rows, refpage.Row("`"+found[1]+"`", labels, help))
		}
	}
	slices.Sort(rows)
	return slices.Compact(rows)
}
