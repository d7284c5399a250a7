package operator

import (
	"log/slog"
	"slices"
	"testing"

	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

func TestLossesAreRecorded(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	top := drainingTopology(t)
	down, err := topology.MarkDown(top, []string{"c1"})
	if err != nil {
		t.Fatal(err)
	}
	h := top.Handovers[0]
	done := []handover.Progress{{From: h.From, Since: h.Since, Done: true}}
	running := []handover.Progress{{From: h.From, Since: h.Since}}
	one := []admin.Loss{{From: "c1", Since: 2, Epoch: 3}}
	for _, test := range []struct {
		name     string
		was, is  *topology.Topology
		progress []handover.Progress
		want     []admin.Loss
	}{
		{"the first topology", nil, down, nil, nil},
		{"nothing happens", top, top, running, nil},
		{"it was under way", top, down, running, one},
		{"nothing is known of it", top, down, nil, one},
		{"it was carried out", top, down, done, nil},
		{"it ended before", down, down, nil, nil},
	} {
		var l Losses
		l.Note(test.was, test.is, test.progress, log)
		if got := l.list(); !slices.Equal(got, test.want) {
			t.Errorf("%s: %+v", test.name, got)
		}
	}
	var many Losses
	for range 3 * maxLosses {
		many.Note(top, down, running, log)
	}
	if n := len(many.list()); n != maxLosses {
		t.Errorf("%d are kept", n)
	}
}
