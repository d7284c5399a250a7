package reconcile

import (
	"testing"
	"time"

	"ringside/sidecar/topology"
)

// The admission loop and `cache add --flush` examine a joining server at the same time; see Prober.reject. If the stale
// rejection counted, --wait would fail for a server that is about to join.
func TestRejectionFromBeforeARetryIsDropped(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, State: topology.Active}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	r := &record{runID: "r1", usable: true}
	p := &Prober{
		Health:     &Health{records: map[string]*record{"c1": r}},
		ProberDeps: ProberDeps{Topology: &topology.Holder{}, Vote: func([]string) {}, OnNews: func() {}},
	}
	p.Topology.Publish(top)

	before := time.Now().Add(-time.Second)
	p.Retry("c1")
	if p.reject("c1", "r1", "it holds keys", before) || p.Statuses()["c1"].Rejection != "" {
		t.Error("a rejection from before the retry counts")
	}
	if !p.reject("c1", "r1", "it holds keys", time.Now()) || p.Statuses()["c1"].Rejection == "" {
		t.Error("a rejection from after the retry does not count")
	}
}
