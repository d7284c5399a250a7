package admin

import (
	"context"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// histogram has buckets up to 1, 10 and 100 ms, and one beyond.
func histogram(counts ...uint64) Histogram {
	return Histogram{BoundsMS: []float64{1, 10, 100}, Counts: counts}
}

func TestQuantile(t *testing.T) {
	for _, test := range []struct {
		name    string
		h       Histogram
		q, want float64
	}{
		{"no histogram", Histogram{}, 0.5, unknown},
		{"no requests", histogram(0, 0, 0, 0), 0.5, unknown},
		{"counts are missing", histogram(1), 0.5, unknown},
		{"the first bucket begins at 0", histogram(10, 0, 0, 0), 0.5, 0.5},
		{"within a later bucket", histogram(90, 0, 10, 0), 0.99, 91},
		{"beyond the last bound", histogram(1, 0, 0, 9), 0.5, 100},
		{"other buckets are left out", histogram(10, 0, 0, 0).Plus(Histogram{BoundsMS: []float64{5}, Counts: []uint64{0, 99}}), 0.5, 0.5},
	} {
		if got := test.h.Quantile(test.q); !near(got, test.want) {
			t.Errorf("%s: %v, want %v", test.name, got, test.want)
		}
	}
}

func TestHistoryOfLatencyAndLag(t *testing.T) {
	var h history
	slot := func(all Histogram, lags ...int64) {
		h.look([]Pool{{Name: "s1", InUse: 1, Idle: 2}, {Name: "s2", Idle: 4}})
		for _, lag := range lags {
			h.lookAtLag([]Following{{}, {LagMS: &lag}})
		}
		h.lookAtLatency(all, 9)
		h.end(time.Time{}, historyEvery, 1, Counts{})
	}
	slot(histogram(0, 0, 1000, 0), 5000) // before the history begins
	slot(histogram(100, 0, 1000, 0), 30, 800, 20)
	slot(histogram(60, 0, 500, 0)) // an event loop is late
	slot(histogram(100, 100, 1000, 0), 0)
	a := h.answer()
	if !reflect.DeepEqual(a.P50MS, []float64{0.5, -1, 5.5}) || !reflect.DeepEqual(a.P99MS, []float64{0.99, -1, 9.91}) {
		t.Errorf("p50 %v, p99 %v", a.P50MS, a.P99MS)
	}
	if !reflect.DeepEqual(a.LagMS, []int64{800, -1, 0}) {
		t.Errorf("lag %v", a.LagMS)
	}
	want := Sample{Seconds: 5, Latency: histogram(0, 100, 0, 0), Clients: 9, Sessions: 7}
	if !reflect.DeepEqual(h.latest, want) {
		t.Errorf("the latest slot is %+v, want %+v", h.latest, want)
	}
}

func TestFiguresOfTheCluster(t *testing.T) {
	s := newSetup(t, small(t))
	s.deps.Members = func() []Member { return []Member{{Name: "a2", State: "alive"}, {Name: "a4", State: "alive"}} }
	s.deps.Samples = func(context.Context) (map[string]Sample, []string) {
		return map[string]Sample{
			"a1": {
				Seconds: 5, Requests: 900, Hits: 400, Misses: 100, Counted: 700, FromCache: 400,
				Latency: histogram(900, 0, 0, 0), Clients: 3, Sessions: 2,
			},
			"a2": {
				Seconds: 4, Requests: 100, Errors: 8, Misses: 240, Counted: 240,
				Latency: histogram(0, 0, 100, 0), Clients: 4, Sessions: 1,
			},
			"a3": {}, // has just started
		}, []string{"a4"}
	}
	page, _ := pageOfServer(t, s, "/ring")
	// The latencies are those of all requests, which no mean of the sidecars' own would give.
	contains(t, wordsOf(page),
		"3 of 4 sidecars answered Requests 205/s Error replies 2.0/s Latency p50 0.56 ms Latency p99 91 ms "+
			"Shard sessions 3 Clients 7",
		"40.0% of all SQL statements and Redis-port row reads (200/s)", "that looked in the cache, 50.0% hit.",
		"a2 alive 25/s 2.0/s 0.0% 55 ms 99 ms 4 1", "a4 alive has sent no figures")
	const want = `{"name":"a3","requests_per_second":0,"errors_per_second":0,"hit_ratio":-1,"p50_ms":-1,"p99_ms":-1,` +
		`"clients":0,"sessions":0,"near_hits_per_second":0,"counted_per_second":0,"cache_share":-1}],` +
		`"silent":["a4"],"caches":[]}` + "\n"
	got := get(s.server(t), "/figures").Body.String()
	if !strings.HasPrefix(got, `{"cluster":{"requests_per_second":205,`) || !strings.HasSuffix(got, want) {
		t.Errorf("/figures: %s", got)
	}
}

// TestPageDoesNotWaitForASidecar runs on the clock of a synctest bubble.
func TestPageDoesNotWaitForASidecar(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSetup(t, small(t))
		var asked atomic.Int64
		s.deps.Samples = func(ctx context.Context) (map[string]Sample, []string) {
			asked.Add(1)
			<-ctx.Done()
			return map[string]Sample{"a1": {}}, []string{"a2"}
		}
		server, began := s.server(t), time.Now()
		page := func() string { return get(server, "/ring?format=html").Body.String() }
		contains(t, page(), "The sidecars have been asked.")
		if took := time.Since(began); took != pageWaits {
			t.Errorf("the page waited for %v", took)
		}
		contains(t, get(server, "/figures").Body.String(), `"silent":["a2"]`)
		contains(t, page(), "1 of 2 sidecars answered")
		if asked.Load() != 1 {
			t.Errorf("three requests have made %d queries", asked.Load())
		}
		time.Sleep(time.Hour)
		contains(t, page(), "The sidecars have been asked.") // and not the figures of an hour ago
		time.Sleep(figuresWithin)
	})
}

func TestAQueryThatPanicsCostsOneAnswer(t *testing.T) {
	s := newSetup(t, small(t))
	s.deps.Samples = func(context.Context) (map[string]Sample, []string) { panic("broken") }
	contains(t, get(s.server(t), "/figures").Body.String(), `{"error":"no figures: the question could not be asked`)
	contains(t, s.logs.String(), "panic=broken")
}
