package operator

import (
	"testing"
	"time"

	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

func TestStatusSaysWhyAHealthyServerStaysOut(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{
		{Name: "c1", Addr: "h:1", Weight: 1, RunID: "r1"}, {Name: "c2", Addr: "h:2", Weight: 1, RunID: "r2"},
	}, nil)
	if err == nil {
		top, err = topology.MarkDown(top, []string{"c2"})
	}
	if err != nil {
		t.Fatal(err)
	}
	after := func(outages int, healthyFor time.Duration) map[string]reconcile.Status {
		return map[string]reconcile.Status{"c2": {Outages: outages, HealthyFor: healthyFor}}
	}
	wantProblems(t, "the fourth outage", flapWarnings(top, after(4, 3*time.Second)),
		"cache server c2 answers, but stays out of the ring: it has lately failed 4 times, and returns if it stays "+
			"healthy for another 5s")
	wantProblems(t, "the first outage", flapWarnings(top, after(1, time.Millisecond)))
	wantProblems(t, "it still fails", flapWarnings(top, after(4, 0)))
	wantProblems(t, "its time is over", flapWarnings(top, after(4, time.Minute)))
}
