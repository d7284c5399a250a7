package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"ringside/loadtest/gauge"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errBroken = errors.New("broken")

func TestOnlyAGroupSelectsByPrefix(t *testing.T) {
	p := Program{
		Measures: []gauge.Measure{{Name: "a"}, {Name: "a-1"}, {Name: "g-1"}, {Name: "g-2"}, {Name: "gg-1"}},
		Groups:   []string{"g"},
	}
	if got := strings.Join(p.names(), " "); got != "a a-1 g-1 g-2 gg-1 g" {
		t.Errorf("--only accepts %s", got)
	}
	for only, want := range map[string]string{"": "", "a": "a", "g-2": "g-2", "g a": "g a g-1 g-2"} {
		if got := strings.Join(p.withMembers(strings.Fields(only)), " "); got != want {
			t.Errorf("%q selects %q, want %q", only, got, want)
		}
	}
}

// Capitals are starts, and small letters the stops.
func TestWhatIsStartedIsStoppedOnceInReverseOrder(t *testing.T) {
	for _, c := range []struct {
		fails, want string
		errors      int
	}{
		{"", "PDMmMmdp", 0},
		{"P", "Pp", 1},
		{"D", "PDdp", 2},
		{"M", "PDMmMmdp", 2},
		{"m", "PDMmMmdp", 2},
		{"d", "PDMmMmdp", 1},
	} {
		var r Runner
		got, failures := "", 0
		step := func(name string) error {
			if got += name; name == c.fails {
				return errBroken
			}
			return nil
		}
		start := func(name string) func(context.Context) error {
			return func(context.Context) error {
				r.Defer(func() error { return step(strings.ToLower(name)) })
				return step(name)
			}
		}
		count := func(err error) {
			if errors.Is(err, errBroken) {
				failures++
			}
		}
		m := r.Scoped("m", func(ctx context.Context) ([]gauge.Figure, error) { return nil, start("M")(ctx) })
		err := r.open(t.Context(), &Program{Name: "test", Options: &gauge.Options{Ringside: "x"}, Start: start("P")})
		if count(err); err == nil {
			for _, m := range OnDemand(start("D"), m, m) {
				_, err := m.Run(t.Context())
				count(err)
			}
			count(r.Close())
			count(r.Close())
		}
		if _, err := os.Stat(r.Dir); got != c.want || failures != c.errors || !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%+v: got %s and %d errors; the folder: %v", c, got, failures, err)
		}
	}
}

// A turn's result is its number.
func TestContestantsTakeTurns(t *testing.T) {
	for _, c := range []struct {
		rounds Rounds
		failAt int
		want   string
	}{
		{Rounds{Count: 2}, 0, "[[1 4] [2 5] [3 6]]"},
		{Rounds{Count: 3, Rotate: true}, 0, "[[1 6 8] [2 4 9] [3 5 7]]"},
		{Rounds{Count: 1, WarmUp: 1, Rotate: true}, 0, "[[6] [4] [5]]"},
		{Rounds{Count: 1, WarmUp: 1}, 2, "[]"},
	} {
		n := 0
		got, err := Interleave(c.rounds, 3, func(int) (int, error) {
			if n++; n == c.failAt {
				return 0, errBroken
			}
			return n, nil
		})
		if fmt.Sprint(got) != c.want || (err != nil) != (n == c.failAt) {
			t.Errorf("%+v: %v, %v after %d turns", c, got, err, n)
		}
	}
}

func TestAFigureIsTheMedianOfTheRatios(t *testing.T) {
	compare := Comparison(func(n int) float64 { return float64(n) / 10 }, "%.0f : %.0f")
	got := Against("peer", compare("x", gauge.Limit{Most: 1.5}, Series[int]{20, 40, 90}, Series[int]{10, 80, 30}))
	want := gauge.Figure{What: "x", Target: "<= 1.5", Value: 2, Low: 0.5, High: 3, Detail: "4 : 3", Peer: "peer"}
	if got[0] != want {
		t.Errorf("got %v, want %v", got[0], want)
	}
}

func TestAroundStopsAtAnError(t *testing.T) {
	for failAt := 1; failAt <= 4; failAt++ {
		n := 0
		step := func() error {
			if n++; n == failAt {
				return errBroken
			}
			return nil
		}
		before, after, err := Around(func() (int, error) { err := step(); return n, err }, step)
		if n != min(failAt, 3) || (err == nil) != (failAt > 3) || err == nil && (before != 1 || after != 3) {
			t.Errorf("step %d fails: %d, %d, %v after %d steps", failAt, before, after, err, n)
		}
	}
}

func TestTogetherWaitsForTheSlowestPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took, err := Together(3, func(i int) error {
			time.Sleep(time.Duration(i) * time.Second)
			return []error{nil, errBroken, nil}[i]
		})
		if took != 2*time.Second || err != errBroken {
			t.Errorf("%v, %v", took, err)
		}
	})
}

func TestNumberAfter(t *testing.T) {
	const text = "# HELP bytes 1\nbytes_total 2\nbytes 4.1e+06\ncommands:7\r\n# Stack = 655360 / 700000\nhits 0\n"
	for prefix, want := range map[string]float64{"bytes ": 4.1e6, "commands:": 7, "# Stack = ": 655360, "hits ": 0} {
		if got, err := NumberAfter(prefix, text); got != want || err != nil {
			t.Errorf("%q: %v, %v", prefix, got, err)
		}
	}
	for _, prefix := range []string{"absent ", "# HELP "} {
		if got, err := NumberAfter(prefix, text); err == nil {
			t.Errorf("%q gave %v", prefix, got)
		}
	}
}

func TestParsePgbench(t *testing.T) {
	const (
		processed = "number of transactions actually processed: "
		tps       = "latency average = 0.119 ms\ntps = 33512.804 (without initial connection time)\n"
	)
	if n, rate, err := parsePgbench(processed + "23456\n" + tps); n != 23456 || rate != 33512.804 || err != nil {
		t.Errorf("%v, %v, %v", n, rate, err)
	}
	for _, bad := range []string{"", tps, processed + "1\n", processed + "0\n" + tps, processed + "1\ntps = 0.0\n"} {
		if n, rate, err := parsePgbench(bad); err == nil {
			t.Errorf("%q gave %v, %v", bad, n, rate)
		}
	}
}

func TestParseSysbench(t *testing.T) {
	const queries = "    queries:                             39680  (19778.44 per sec.)\n"
	n, rate, err := parseSysbench("    transactions:                        1984   (988.92 per sec.)\n" + queries)
	if n != 1984 || rate != 988.92 || err != nil {
		t.Errorf("%v, %v, %v", n, rate, err)
	}
	for _, bad := range []string{"", queries, "transactions: 0 (0.00 per sec.)", "transactions: 1 (. per sec.)"} {
		if n, rate, err := parseSysbench(bad); err == nil {
			t.Errorf("%q gave %v, %v", bad, n, rate)
		}
	}
}

func TestMetricSum(t *testing.T) {
	const page = "# HELP hits_total Hits.\nhits_total{kind=\"a b\"} 2\nhits_total{kind=\"c\"} 1e+06\nhits 5\n"
	for name, want := range map[string]float64{"hits_total": 1_000_002, "hits": 5, "misses": 0} {
		if got := MetricSum(name, page); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}
