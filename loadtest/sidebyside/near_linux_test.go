package main

import (
	"math"
	"path/filepath"
	"testing"

	"ringside/internal/localcluster"
	"ringside/internal/testtier"
	"ringside/loadtest/gauge"
)

// The measures run against a real cluster. Their verdicts depend on the machine, and do not count here. They read
// resident memory from /proc.
func TestTheNearMeasuresRun(t *testing.T) {
	testtier.Slow(t)
	const root = "../.."
	o := options{Options: gauge.Options{Rounds: 1, Scale: 0.01, Ringside: filepath.Join(t.TempDir(), "ringside")}}
	o.MbufSize = smallValueMbufs[0]
	if err := localcluster.LookAtSources(root); err != nil {
		t.Fatal(err)
	}
	if err := localcluster.Build(root, o.Ringside); err != nil {
		t.Fatal(err)
	}
	r, err := newRig(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := r.stop(); err != nil {
			t.Error(err)
		}
	}()
	for _, m := range nearMeasures() {
		figures, err := m.run(t.Context(), r)
		if err != nil || len(figures) == 0 {
			t.Fatalf("%s: %d figures, %v", m.name, len(figures), err)
		}
		for _, f := range figures {
			if math.IsNaN(f.Value) || math.IsInf(f.Value, 0) {
				t.Errorf("%s: %v", m.name, f)
			}
		}
	}
}
