package admin

import (
	"context"
	"slices"
	"testing"
	"time"

	"ringside/internal/nearcache"
	"ringside/sidecar/topology"
)

func TestStatesOfNearRecords(t *testing.T) {
	for _, test := range []struct {
		lease, reads, writes time.Duration
		want                 NearState
	}{
		{5, 0, 5, NearStarting}, {5, 5, 5, NearOn}, {9, 5, 9, NearChanging}, {2, 2, 5, NearChanging},
		{0, 0, 5, NearStopping}, {2, 0, 5, NearStarting}, {0, 0, 0, NearOff},
	} {
		n := topology.Near{Setting: nearcache.Setting{Lease: test.lease}, Reads: test.reads, Writes: test.writes}
		if r := NewNearRecord(n, 0); r.State != test.want || r.Settled() != n.Settled() {
			t.Errorf("%+v: %+v", test, r)
		}
	}
}

func TestThePageShowsTheNearCache(t *testing.T) {
	var h history
	for _, sum := range []uint64{100, 600} {
		h.end(time.Now(), 5*time.Second, 1, Counts{NearHits: sum})
	}
	if got := h.answer().NearHits; !slices.Equal(got, []uint64{500}) {
		t.Errorf("the history has %v", got)
	}
	s := newSetup(t, small(t))
	s.deps.Samples = func(context.Context) (map[string]Sample, []string) {
		return map[string]Sample{"a1": h.latest, "older": {Seconds: 5}}, nil
	}
	s.deps.HotKeys = func(int) HotKeys {
		return HotKeys{Keys: []HotKey{
			{Key: "user:1", Cache: "c1", Rate: 900, Near: KeyIsNear},
			{Key: "motd", Cache: "c1", Rate: 800, Near: KeyWouldGain, NearCommand: "ringside near set motd 5ms"},
		}}
	}
	page, _ := pageOfServer(t, s, "/ring")
	contains(t, wordsOf(page), "Near hits 100/s", "Near cache user:1 c1 900/s near motd c1 800/s would gain: "+
		"ringside near set motd 5ms")
}
