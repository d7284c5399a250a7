package operator

import (
	"fmt"
	"testing"

	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

// Promise P6: overrides that are on their way count, before any of them is in the topology.
func TestOverridesOnTheirWayCount(t *testing.T) {
	of, err := topology.New(topology.Content{Epoch: 1, Params: ring.DefaultParams()})
	if err != nil {
		t.Fatal(err)
	}
	var open []catalog.Part
	for i := range topology.MaxOverrides {
		if err := roomFor(of, open, "another"); err != nil {
			t.Fatalf("beside %d: %v", i, err)
		}
		open = append(open, catalog.Part{NewPart: catalog.NewPart{From: "s1", To: "s2", Key: fmt.Sprint(i)}},
			catalog.Part{NewPart: catalog.NewPart{From: "s1", To: "s2", Key: fmt.Sprint("cleared ", i), Clear: true}}, catalog.Part{NewPart: catalog.NewPart{From: "s1", To: "s2", Vnodes: []uint16{1}}})
	}
	if err := roomFor(of, open, "another"); err == nil {
		t.Error("one too many is let in")
	}
	if err := roomFor(of, open, "7"); err != nil {
		t.Errorf("one that is known already: %v", err)
	}
}
