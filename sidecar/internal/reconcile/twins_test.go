package reconcile

import (
	"maps"
	"slices"
	"testing"

	"ringside/sidecar/topology"
)

func TestDropTwins(t *testing.T) {
	for _, c := range []struct {
		runIDs map[string]string
		want   []string
	}{
		{map[string]string{"c1": "a", "c2": "b"}, []string{"c1", "c2"}},
		{map[string]string{"c1": "a", "c2": "b", "c3": "a"}, []string{"c2"}},
	} {
		ready := map[string]topology.Process{}
		for name, runID := range c.runIDs {
			ready[name] = topology.Process{RunID: runID}
		}
		dropped := dropTwins(ready)
		if got := slices.Sorted(maps.Keys(ready)); !slices.Equal(got, c.want) || dropped != (len(got) < len(c.runIDs)) {
			t.Errorf("%v: %v are left, dropped %v; want %v", c.runIDs, got, dropped, c.want)
		}
	}
}
