package sqlstats

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/prometheus/common/expfmt"
)

func TestRecentLooksBackOnePeriod(t *testing.T) {
	var h History
	start := time.Now()
	if got := h.Recent(start, Counts{Queries: 7}); got != (Recent{}) {
		t.Errorf("without a sample: %+v", got)
	}
	// One query a second, and one refusal between the first two samples.
	countsAt := func(d time.Duration) Counts {
		return Counts{Queries: uint64(d.Seconds()), Overloaded: min(1, uint64(d.Seconds()))}
	}
	for at := time.Duration(0); at < 3*Period; at += SampleEvery {
		h.Sample(start.Add(at), countsAt(at))
		now := at + time.Second
		span := min(at, Period) + time.Second
		want := Recent{Span: span, Queries: uint64(span.Seconds())}
		if at <= Period {
			want.Overloaded = 1
		}
		if got := h.Recent(start.Add(now), countsAt(now)); got != want {
			t.Errorf("after %v: %+v, want %+v", now, got, want)
		}
	}
}

func TestMetrics(t *testing.T) {
	snapshots := 0
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(NewCollector(func() Snapshot {
		snapshots++
		return Snapshot{
			Total:  Counts{Transactions: 9, WaitTime: 1500 * time.Millisecond, Overloaded: 4, Conflicts: 2},
			Shards: []string{"s1", "s2"},
			Users:  []User{{Name: "a", Clients: 5, Waiting: 1}, {Name: "b", Clients: 3, Waiting: 2}},
			Pools: []Pool{
				{Shard: "s1", User: "a", InUse: 2, Kept: 1, Waiting: 1, OldestWait: 2 * time.Second},
				{Shard: "s1", User: "b", InUse: 1, Idle: 6, Waiting: 2, OldestWait: time.Second},
			},
		}
	}))
	families, err := registry.Gather()
	if err != nil || snapshots != 1 {
		t.Fatalf("%d snapshots, %v", snapshots, err)
	}
	if problems, err := promlint.NewWithMetricFamilies(families).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
	var text strings.Builder
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{
		"clients 8", "transactions_total 9", "wait_seconds_total 1.5", `errors_total{code="53300"} 4`,
		`errors_total{code="40001"} 2`, `errors_total{code="0A000"} 0`, `sessions_in_use{shard="s1"} 3`,
		`sessions_kept{shard="s1"} 1`, `sessions_idle{shard="s1"} 6`, `queue_waiting{shard="s1"} 3`,
		`queue_oldest_seconds{shard="s1"} 2`, `sessions_in_use{shard="s2"} 0`,
	} {
		if !strings.Contains(text.String(), "\nringside_sql_"+want+"\n") {
			t.Errorf("no %s in\n%s", want, &text)
		}
	}
}
