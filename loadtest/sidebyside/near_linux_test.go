package main

import (
	"io"
	"math"
	"testing"

	"ringside/internal/rig"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

func TestMain(m *testing.M) { rig.Main(m) }

// The measures run against a real cluster. Their verdicts depend on the machine, and do not count here. They read
// resident memory from /proc.
func TestTheNearMeasuresRun(t *testing.T) {
	rig.Soak(t)
	r := &testbed{
		Runner: bench.Runner{Binary: rig.Program(t), Dir: t.TempDir(), Log: io.Discard},
		o:      options{Options: gauge.Options{Rounds: 1, Scale: 0.01}, MbufSize: smallValueMbufs[0]},
	}
	defer func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}()
	if err := r.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, m := range r.nearMeasures() {
		figures, err := m.Run(t.Context())
		if err != nil || len(figures) == 0 {
			t.Fatalf("%s: %d figures, %v", m.Name, len(figures), err)
		}
		for _, f := range figures {
			if math.IsNaN(f.Value) || math.IsInf(f.Value, 0) {
				t.Errorf("%s: %v", m.Name, f)
			}
		}
	}
}
