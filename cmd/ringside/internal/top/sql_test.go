package top

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestTopSumsTheSQLEndpoints(t *testing.T) {
	at := func(second int, text string) scrape {
		s, err := parseScrape(time.Unix(int64(second), 0), []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	withSQL := func(second int) scrape {
		return at(second, fmt.Sprintf(`# TYPE ringside_sql_clients gauge
ringside_sql_clients 7
# TYPE ringside_sql_transactions_total counter
ringside_sql_transactions_total %[1]d00
# TYPE ringside_sql_queries_total counter
ringside_sql_queries_total %[1]d000
# TYPE ringside_sql_query_seconds_total counter
ringside_sql_query_seconds_total %[1]d
# TYPE ringside_sql_errors_total counter
ringside_sql_errors_total{code="53300"} %[1]d0
ringside_sql_errors_total{code="40001"} %[1]d
# TYPE ringside_sql_sessions_in_use gauge
ringside_sql_sessions_in_use{shard="s1"} 3
# TYPE ringside_sql_queue_waiting gauge
ringside_sql_queue_waiting{shard="s1"} 2
# TYPE ringside_sql_queue_oldest_seconds gauge
ringside_sql_queue_oldest_seconds{shard="s1"} 0.25
ringside_sql_queue_oldest_seconds{shard="s2"} 0.125
`, second))
	}
	on := sample{name: "a1", metrics: interval{withSQL(1), withSQL(2)}}
	off := sample{name: "a2", metrics: interval{at(1, countedMetrics(1)), at(2, countedMetrics(2))}}
	isHeading := func(line string) bool { return strings.Contains(line, "SQL CLIENTS") }

	if v := newView([]sample{off}); v.SQL != nil || slices.ContainsFunc(v.lines(), isHeading) {
		t.Errorf("without an endpoint: %q", v.lines())
	}
	v := newView([]sample{on, off, on})
	lines := v.lines()
	got := strings.Join(strings.Fields(lines[slices.IndexFunc(lines, isHeading)+1]), " ")
	if want := "14 200 2000 1 ms 6 4 250 ms 20"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
