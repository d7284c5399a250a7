package sidecar

import (
	"testing"
	"time"

	"ringside/sidecar/topology"
)

// The life cycle and `cache add --flush` look at a joining server at the same time. If the former's finding that it
// holds keys counted after the flush, --wait would fail for a server that is about to join.
func TestARejectionFromBeforeAPardonDoesNotCount(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, State: topology.Active}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	r := &record{runID: "r1", usable: true}
	p := &prober{topology: &topology.Holder{}, records: map[string]*record{"c1": r}, vote: func([]string) {}, news: func() {}}
	p.topology.Publish(top)

	before := time.Now().Add(-time.Second)
	p.pardon("c1")
	if p.reject("c1", "r1", "it holds keys", before) || p.seen()["c1"].rejection != "" {
		t.Error("a rejection from before the pardon counts")
	}
	if !p.reject("c1", "r1", "it holds keys", time.Now()) || p.seen()["c1"].rejection == "" {
		t.Error("a rejection from after the pardon does not count")
	}
}
