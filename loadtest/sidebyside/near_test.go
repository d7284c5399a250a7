package main

import (
	"math"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/loadtest/gauge"
)

func TestTheCheckerRefusesAWrongReply(t *testing.T) {
	addr := rig.Redis(t).Addr()
	value := padded("k", 100<<10) // more than one read takes
	if err := sendAll(t.Context(), addr, []exchange{setOf("k", value)}); err != nil {
		t.Fatal(err)
	}
	n, err := runOnce(t.Context(), addr, atRandom([]exchange{getOf("k", value)}, 2, 0))
	if n != 2*clients || err != nil {
		t.Errorf("%d requests, %v; want %d", n, err, 2*clients)
	}
	for _, wrong := range []exchange{getOf("k", value[:len(value)-1]+"x"), getOf("k", "short"), getOf("absent", "v")} {
		err := sendAll(t.Context(), addr, []exchange{wrong})
		if err == nil || !strings.Contains(err.Error(), "expected") {
			t.Errorf("%.20q as the reply to %q: %v", wrong.reply, wrong.request, err)
		}
	}
}

func TestColdAndHotReadsEachKeyEquallyOften(t *testing.T) {
	keys := numbered(nearPrefix, 7)
	next := coldAndHot(keys, []exchange{getOf("hot1", "v"), getOf("hot2", "v"), getOf("hot3", "v"), getOf("hot4", "v")})
	var all exchange
	for i := range 100 {
		next(i%3, &all)
	}
	for _, key := range keys {
		if n := strings.Count(string(all.request), key); n != coldReads {
			t.Errorf("%s is read %d times, want %d", key, n, coldReads)
		}
	}
	if n := strings.Count(string(all.request), "hot"); n != len(keys)*coldReads || all.count != 2*n {
		t.Errorf("%d of %d reads are hot", n, all.count)
	}
}

func TestNearFigures(t *testing.T) {
	second := func(requests, commands float64) tallies {
		const s = time.Second
		return tallies{{requests: requests, commands: commands, elapsed: s, server: s / 2, generator: s / 4}}
	}
	targets := readTargets{1, gauge.Limit{Least: 0.95}, gauge.Limit{Least: 1.6}}
	got := targets.judge(second(1000, 40), second(800, 0), second(1000, 0), second(500, 500), "")
	got = append(got, judgeWrites("fast", []float64{7, 9, 30}, []float64{2, 3, 4}))
	got = append(got, judgeWrites("slow", []float64{7.5}, []float64{1}))
	on := memoryUse{12 * mib, nearMetrics{rowHits: 99 * coldReads, bytes: 6 * mib}}
	got = append(got, judgeMemory(8*mib, 100, []memoryUse{on}, []memoryUse{{growth: 2 * mib}})...)
	want := []struct {
		value float64
		ok    bool
	}{
		{1.25, true}, {1, false}, {2, true}, {0.8, true}, {4, false}, {0.25, true},
		{6, true}, {6.5, false},
		{0.75, true}, {1.25, false}, {99, true},
	}
	if len(got) != len(want) {
		t.Fatalf("%d figures, want %d", len(got), len(want))
	}
	for i, f := range got {
		if math.Abs(f.Value-want[i].value) > 1e-9 || f.OK != want[i].ok {
			t.Errorf("%v; want %+v", f, want[i])
		}
	}
	if n := largestIncrease([]float64{900, 10}, []float64{905, 30}); n != 20 {
		t.Errorf("the largest increase is %v, want 20", n)
	}
}
