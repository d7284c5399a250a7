package operator

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/shard/cdc"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

func TestWhatIsSaidOfACachedTable(t *testing.T) {
	record := func(state topology.CacheState) topology.CachedTable {
		return topology.CachedTable{Name: "public.t", State: state}
	}
	on, paused, s1 := record(topology.CacheOn), record(topology.CachePaused), []string{"s1"}
	type shards = tables.CacheCandidate
	triggered, bare := shards{OnHome: true, Triggered: s1}, shards{OnHome: true, Lacking: s1}
	for _, test := range []struct {
		record topology.CachedTable
		on     shards
		silent error
		want   string // the start of: state|what it waits for|problem
		warns  bool   // once the topology is old
	}{
		{topology.CachedTable{}, bare, nil, "", false},
		{topology.CachedTable{}, triggered, nil, "leaving|its trigger to be dropped on shard s1|", false},
		{on, triggered, nil, "cached||$", false},
		{on, bare, nil, "cached|its trigger on shard s1|$", true},
		{on, triggered, errors.New("s2 is down"), "cached|an answer (s2 is down)|$", false},
		{on, shards{}, nil, "cached||it was dropped or renamed", true},
		{on, shards{OnHome: true, Reason: "it has row security", Cure: "stop that"}, nil, "cached||it has row security", true},
		{record(topology.CacheLeaving), shards{}, nil, "leaving|all sidecars", false},
		{paused, triggered, nil, "paused|its trigger to be dropped", false},
		{paused, bare, nil, "paused||$", false},
	} {
		var got string
		if c := describeCache(test.record, test.on, test.silent); c != nil {
			got = fmt.Sprintf("%s|%s|%s$", c.State, c.Waiting, c.Problem)
		}
		if !strings.HasPrefix(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%+v, %+v: got %q, want %q", test.record, test.on, got, test.want)
		}
		if test.record.Name != "" && (len(cachedTableWarnings(test.record, test.on, triggerPatience)) > 0) != test.warns {
			t.Errorf("%+v, %+v: want a warning: %v", test.record, test.on, test.warns)
		}
	}
	if early := cachedTableWarnings(on, bare, time.Second); len(early) > 0 {
		t.Errorf("a trigger that is on its way gives %v", early)
	}
}

func TestWarningsOfDirectWritesThatAreNotFollowed(t *testing.T) {
	off := []cdc.State{{Shard: "s1", Role: cdc.Off, Reason: "no right"}, {Shard: "s2", Role: cdc.Active}}
	for want, got := range map[string][]string{
		"invalidation: off":                    unfollowedWarnings(true, []string{"s1"}, nil),
		"wal_level is not logical on shard s1": unfollowedWarnings(false, []string{"s1"}, off),
		"shard s1 is not followed (no right)":  unfollowedWarnings(false, nil, off),
	} {
		if len(got) != 1 || !strings.Contains(got[0], want) || !strings.Contains(got[0], "postgres.result_ttl") {
			t.Errorf("got %q, want one with %q", got, want)
		}
	}
	if got := unfollowedWarnings(false, nil, off[1:]); len(got) > 0 {
		t.Errorf("a shard that is followed gives %q", got)
	}
}
