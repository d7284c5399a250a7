package keys

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// These tests guard that servers may evict ringside's marker and the copy of the topology (P2, P9).

// newEvictingRollout has servers that may evict any key, and have room until the test takes it.
func newEvictingRollout(t *testing.T, policy string) *rollout {
	return newRollout(t, "--maxmemory", "256mb", "--maxmemory-policy", policy)
}

// wantNoStranger checks that no sidecar has rejected or emptied a server.
func (p *rollout) wantNoStranger() {
	p.t.Helper()
	for _, s := range p.Sidecars {
		for line := range strings.Lines(s.Printed()) {
			if strings.Contains(line, "a cache server is not used") || strings.Contains(line, "emptied=true") {
				p.t.Errorf("%s has logged %s", s.Name, line)
			}
		}
	}
}

// The sources of a hand-over lose their markers after the switch, while they still have the old values.
func TestAMarkerIsEvictedAfterTheSwitch(t *testing.T) {
	t.Parallel()
	p := newEvictingRollout(t, "allkeys-random").beginFailing()
	p.holdAt(failpoint.KeysSwitched, "cache drain c1")
	p.deleteSome()
	source := p.server("c1")

	source.evict("rs:ring", copyKey)
	p.awaitRecords(source)
	if marker := source.direct.Get(t.Context(), "rs:ring").Val(); !strings.HasPrefix(marker, "2 2:handed ") {
		t.Errorf("the marker has come back as %q", marker)
	}

	p.killAll()
	for _, s := range p.servers[:3] {
		s.evict("rs:ring", "rs:ready")
	}
	p.replace(1)
	p.awaitRest()
	p.wantData()
	p.wantRing("c1 draining 1, c2 active 1, c3 active 1")
	p.wantNoStranger()
}

// A hold whose marker was lost must not end in a switch: a new connection may have written to the source meanwhile.
func TestAMarkerIsEvictedInTheHold(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := newEvictingRollout(t, "allkeys-random").beginFailing()
	p.holdAt(failpoint.KeysExact, "cache drain c1")
	source := p.server("c1")
	source.evict("rs:ring")
	p.awaitRecords(source)
	renewals := func() string { return source.info("cmdstat_evalsha") }
	for range 2 { // the driver has renewed its lease, and looked after the marker
		before := renewals()
		rig.Await(t, "the driver is heard", func() bool { return renewals() != before })
	}
	if marker := source.direct.Get(t.Context(), "rs:ring").Val(); !strings.HasPrefix(marker, "2 2:open ") {
		t.Errorf("the marker has come back as %q", marker)
	}

	p.order(failpoint.Orders{})
	p.awaitRest()
	p.wantRing("c1 draining 1, c2 active 1, c3 active 1")
	p.wantData()
	p.wantTidy()
	if !strings.Contains(p.asked.Printed(), "a hand-over is cancelled") {
		t.Error("the hold has ended in a switch")
	}
}

// While no sidecar runs, the servers evict some or all of ringside's keys.
func TestRecordsAreEvictedWhileNoSidecarRuns(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	marker, copied, both := []string{"rs:ring"}, []string{copyKey}, []string{"rs:ring", copyKey}
	added, restored := []string{"cache add c4 SPARE"}, []string{"cache weight c2 3", "cache weight c2 1"}
	for name, tc := range map[string]struct {
		changes []string
		evicted [3][]string
	}{
		"all markers":                {added, [3][]string{marker, marker, marker}},
		"all but one copy":           {added, [3][]string{both, marker, both}},
		"all copies, the first ring": {restored, [3][]string{both, copied, copied}},
		"everything, the first ring": {restored, [3][]string{both, both, both}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newEvictingRollout(t, "allkeys-lru").begin(1)
			p.change(tc.changes...)
			p.deleteSome()
			p.killAll()
			for i, keys := range tc.evicted {
				p.servers[i].evict(append(keys, "rs:ready")...)
			}
			p.replace(2)
			p.awaitRecords(p.servers[:3]...)
			p.wantSettled()
			p.wantNoStranger()
		})
	}
}

// flood writes new keys until stop is called, as a cache-aside application does with a cold working set.
func flood(t *testing.T, client *redis.Client) (stop func()) {
	value := strings.Repeat("x", 2000)
	return rig.Background(t, 10*time.Millisecond, func() {
		pipe := client.Pipeline()
		for range 50 {
			pipe.Set(t.Context(), fmt.Sprint("flood:", rand.Uint64()), value, 0)
		}
		if _, err := pipe.Exec(t.Context()); err != nil && t.Context().Err() == nil {
			t.Errorf("the flood: %v", err)
		}
	})
}

// awaitEvictions returns when each server has evicted so many more keys.
func (p *rollout) awaitEvictions(keys int, servers ...*server) {
	p.t.Helper()
	evicted := func(s *server) int { return rig.Decode[int](p.t, s.info("evicted_keys")) }
	want := map[*server]int{}
	for _, s := range servers {
		want[s] = evicted(s) + keys
	}
	for s, n := range want {
		rig.Await(p.t, s.name+" evicts", func() bool { return evicted(s) >= n })
	}
}

// Each server holds about 2,000 keys, and replaces them every few seconds. Any key may be missing, but no command may
// fail and no old value return.
func TestRecordsOnFullServersUnderHeavyWrites(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const turnover = 2000
	for _, policy := range []string{"allkeys-lru", "allkeys-lfu", "allkeys-random"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			p := newEvictingRollout(t, policy).begin(2)
			for _, s := range p.servers {
				s.leaveFree(5 << 20)
			}
			first := p.servers[:3]
			load := p.startLoad()
			load.evicting.Store(true)
			stop := flood(t, p.asked.Client)
			p.awaitEvictions(3*turnover, first...)
			p.change("cache add c4 SPARE", "cache weight c2 2")
			p.awaitEvictions(turnover, p.servers...)
			load.finish()
			stop()
			p.awaitRecords(p.servers...)
			ring := p.changesAt(p.asked).ring()

			// Another program keeps writing to all but one of the file's servers.
			p.killAll()
			for _, s := range p.servers[1:] {
				defer flood(t, s.direct)()
			}
			p.awaitEvictions(3*turnover, p.servers[1:]...)
			p.launch(2)
			p.wantRing(ring)
			p.data.found(t, p.asked.Client)
			p.awaitRecords(p.servers...)
			p.wantNoStranger()
		})
	}
}
