package cacheload

import (
	"testing"
	"time"

	"ringside/internal/redisinfo"
	"ringside/internal/wait"
)

const ms = time.Millisecond

// delays gives the time of a server's nth probe, and how late this process was for it.
type delays func(n int) (took, late time.Duration)

func steady(took time.Duration) delays {
	return func(int) (time.Duration, time.Duration) { return took, 0 }
}

// probeFor records the probes that fit into a span, at the prober's interval.
func probeFor(m *Monitor, server string, from time.Time, span time.Duration, delay delays) {
	m.AddServer(server)
	for n, due := 0, from; due.Sub(from) < span; n++ {
		took, late := delay(n)
		timing := wait.Probe{Due: due, Began: due.Add(late), Ended: due.Add(late + took), Timeout: 750 * ms}
		m.RecordProbe(server, Probe{Timing: timing, Answered: took < timing.Timeout})
		due = due.Add(max(200*ms, late+took))
	}
}

func TestOnlyASlowServerIsCalledSlow(t *testing.T) {
	everyOther := func(n int) (time.Duration, time.Duration) { return time.Duration(1+n%2*600) * ms, 0 }
	starved := func(int) (time.Duration, time.Duration) { return 400 * ms, 150 * ms }
	for name, test := range map[string]struct {
		server, other delays // other is nil for a cluster of one server
		span          time.Duration
		want          Pace
	}{
		"delayed by 500 ms":          {steady(500 * ms), steady(ms), 7 * time.Second, Slow},
		"delayed by 60 ms":           {steady(60 * ms), steady(ms), 7 * time.Second, Outlier},
		"the only server":            {steady(500 * ms), nil, 7 * time.Second, Slow},
		"beside a silent server":     {steady(500 * ms), steady(750 * ms), 7 * time.Second, Slow},
		"in another zone":            {steady(5 * ms), steady(ms / 10), 7 * time.Second, Normal},
		"the only server, far away":  {steady(80 * ms), nil, 7 * time.Second, Normal},
		"all are delayed alike":      {steady(400 * ms), steady(100 * ms), 7 * time.Second, Normal},
		"half of the probes wait":    {everyOther, steady(ms), 7 * time.Second, Normal},
		"this process is late":       {starved, steady(ms), 7 * time.Second, Normal},
		"the sidecar has just begun": {steady(500 * ms), steady(ms), 3 * time.Second, Normal},
		"it is silent":               {steady(750 * ms), steady(ms), 7 * time.Second, Normal},
	} {
		m, began := &Monitor{}, time.Now()
		probeFor(m, "c1", began, test.span, test.server)
		if test.other != nil {
			probeFor(m, "c2", began, test.span, test.other)
		}
		if got := m.Loads(began.Add(test.span))["c1"]; got.Pace != test.want {
			t.Errorf("%s: %+v, want pace %d", name, got, test.want)
		}
	}
}

// Ten sidecars probe for two seconds: 30 full probes and 70 brief ones, each of the marker and three further keys.
func TestRatesLeaveOutBriefProbes(t *testing.T) {
	probes := redisinfo.Activity{Commands: 70, Hits: 300, Misses: 100, MarkerReads: 30, FullProbes: 30, MultiGets: 100}
	for what, c := range map[string]struct{ commands, multiGets, hits, misses int64 }{
		"no traffic": {}, "GET": {40, 0, 30, 10}, "MGET": {40, 40, 90, 5},
	} {
		after := probes
		after.Commands += 1 + c.commands
		after.MultiGets += c.multiGets
		after.Hits += c.hits
		after.Misses += c.misses
		m, now := meter{}, time.Now()
		for _, activity := range []redisinfo.Activity{{Commands: 1}, after} {
			now = now.Add(2 * time.Second)
			m.record(Probe{
				Timing: wait.Probe{Ended: now}, Answered: true, RunID: "r1", HasMarker: true, Activity: activity,
				Sidecars: 10, Interval: 200 * time.Millisecond, KeysFound: 2, KeysMissing: 1,
			})
		}
		got := [3]int64{m.totals.requests.sum, m.totals.hits.sum, m.totals.misses.sum}
		if want := [3]int64{c.commands, c.hits, c.misses}; got != want {
			t.Errorf("%s: requests, hits and misses are %v, want %v", what, got, want)
		}
	}
}

func TestRatesLeaveOutProbesAndSurviveRestarts(t *testing.T) {
	m, now := &Monitor{}, time.Now()
	m.AddServer("c1")
	for _, step := range []struct {
		what      string
		runID     string
		hasMarker bool
		activity  redisinfo.Activity
		want      [3]int64 // requests, hits and misses since the start
	}{
		{"first reading", "r1", true, redisinfo.Activity{Commands: 900, Hits: 800, Misses: 70, MarkerReads: 50}, [3]int64{}},
		{"only probes", "r1", true, redisinfo.Activity{Commands: 900, Hits: 810, Misses: 70, MarkerReads: 60}, [3]int64{}},
		{"inside a probe", "r1", true, redisinfo.Activity{Commands: 899, Hits: 819, Misses: 70, MarkerReads: 70}, [3]int64{}},
		{"traffic", "r1", true, redisinfo.Activity{Commands: 940, Hits: 860, Misses: 80, MarkerReads: 80}, [3]int64{40, 30, 10}},
		{"no marker", "r1", false, redisinfo.Activity{Commands: 940, Hits: 860, Misses: 90, MarkerReads: 90}, [3]int64{40, 30, 10}},
		{"reset", "r1", true, redisinfo.Activity{Hits: 2, MarkerReads: 2}, [3]int64{40, 30, 10}},
		{"restart", "r2", true, redisinfo.Activity{Commands: 5000, Hits: 9, MarkerReads: 9}, [3]int64{40, 30, 10}},
		{"traffic again", "r2", true, redisinfo.Activity{Commands: 5008, Hits: 25, Misses: 2, MarkerReads: 19}, [3]int64{48, 36, 12}},
	} {
		now = now.Add(time.Second)
		m.RecordProbe("c1", Probe{
			Timing: wait.Probe{Ended: now}, Answered: true, RunID: step.runID, HasMarker: step.hasMarker, Activity: step.activity,
		})
		n := m.counts()["c1"]
		if got := [3]int64{n.requests.sum, n.hits.sum, n.misses.sum}; got != step.want {
			t.Errorf("%s: %v, want %v", step.what, got, step.want)
		}
	}
	for range 10 {
		m.CountUnreachable("c1")
		m.CountErrorReply("a server that was removed")
	}
	if got := m.Loads(now)["c1"]; got.Requests != 8 || got.Hits != 6 || got.Misses != 2 || got.Errors != 2 {
		t.Errorf("rates: %+v", got)
	}
	if got := m.Loads(now.Add(2 * window)); len(got) != 1 || got["c1"].Requests != Unknown {
		t.Errorf("old readings count: %+v", got)
	}
}
