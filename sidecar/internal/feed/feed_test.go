package feed

import (
	"testing"

	"ringside/ring"
	"ringside/sidecar/topology"
)

// A lone sidecar without a catalog hears of no other topology, and keeps its own.
func TestSidecarAloneWithoutACatalogKeepsItsTopology(t *testing.T) {
	own, err := topology.New(topology.Content{Epoch: 1, Params: ring.DefaultParams()})
	if err != nil {
		t.Fatal(err)
	}
	f := New(Deps{Inbox: NewInbox(InboxDeps{Topology: &topology.Holder{}})})
	f.topology.Publish(own)
	f.step(t.Context()) // the first step always refreshes
	if got := f.topology.Current(); got != own {
		t.Errorf("the topology became %v, want the sidecar's own", got)
	}
	if f.behind() {
		t.Error("the sidecar counts as behind although it has heard of no other topology")
	}
}
