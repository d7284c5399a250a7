package reconcile

import (
	"testing"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// Guards P3; see trust.go.
func TestWhenDataMayHaveBeenReplaced(t *testing.T) {
	recorded, unrecorded := topology.Cache{RunID: "p", Gen: 1, ReplID: "a"}, topology.Cache{RunID: "p", Gen: 1}
	nextGen := topology.Cache{RunID: "p", Gen: 2}
	a, b := cache.Facts{RunID: "p", ReplID: "a"}, cache.Facts{RunID: "p", ReplID: "b"}
	replica := cache.Facts{RunID: "p", ReplID: "a", Replica: true}
	type step struct {
		server topology.Cache
		facts  cache.Facts
		want   dataVerdict
	}
	for name, steps := range map[string][]step{
		"nothing happens":               {{recorded, a, dataSound}, {recorded, a, dataSound}},
		"a resync before the first one": {{recorded, b, dataReplaced}},
		"a replica": {
			{recorded, a, dataSound}, {recorded, replica, dataReplaced}, {recorded, b, dataReplaced},
		},
		"another process":            {{recorded, cache.Facts{RunID: "q", ReplID: "b"}, dataUnknown}},
		"format 1":                   {{unrecorded, a, dataSound}, {unrecorded, b, dataReplaced}, {nextGen, b, dataSound}},
		"format 1, met as a replica": {{unrecorded, replica, dataReplaced}, {unrecorded, a, dataReplaced}},
	} {
		var base baseline
		for i, l := range steps {
			if got := base.checkData(&l.server, l.facts); got != l.want {
				t.Errorf("%s, probe %d: %d", name, i, got)
			}
		}
	}
}
