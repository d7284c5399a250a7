package compat

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/internal/wait"
)

// Guards P3 in a rolling upgrade. The first sidecars by rank are of a release, and relay nothing. So the present ones
// have pollers of their own, and their follower serves no stale row, whatever happens to those.
func TestPollsAreRelayedBesideARelease(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, newest, testRelayBesideARelease)
}

func testRelayBesideARelease(t *testing.T, release, present *build) {
	c := &cluster{catalog: true, format: release.format}
	c.Cluster = rig.StartDemo(t, func(o *localcluster.Options) {
		o.Binary, o.Caches, o.Sidecars, o.Rows = release.binary, 2, wait.Pollers, loadedUsers
		o.Attached = true
		o.Config += "invalidation: \"off\"\nverify_rate: 0\n" // either would mend a stale copy
	})
	old := c.First()
	awaitServers(t, old)
	var pollers []*rig.Sidecar
	for range wait.Pollers {
		pollers = append(pollers, c.add(t, present))
	}
	follower := c.add(t, present)
	settle(t, slices.Concat(pollers, []*rig.Sidecar{old, follower})...)

	round := 0
	exchange := func() {
		for _, pair := range [][2]*rig.Sidecar{{old, follower}, {follower, old}} {
			round++
			latest := rows(1000, fmt.Sprint("round", round), 8)
			latest.write(t, pair[0])
			latest.check(t, pair[1], pair[1])
		}
	}
	// exchangeUntil goes on until a metric of the follower has risen by so much.
	exchangeUntil := func(more float64, metric string, labels ...string) {
		wanted := follower.Metric(metric, labels...) + more
		rig.Await(t, fmt.Sprint(metric, labels, " rises"), func() bool {
			exchange()
			return follower.Metric(metric, labels...) >= wanted
		})
	}
	follows := func() { exchangeUntil(10, "ringside_shard_relayed_polls_total") }
	pollsItself := func() { exchangeUntil(10, "ringside_shard_operation_seconds_count", `op="poll"`) }
	// changeRing has the release drive a change, whose phases the follower must see in time.
	changeRing := func(command ...string) {
		c.ask(t, release, old, command...).Succeeds()
		rig.Await(t, "the ring has changed", func() bool {
			exchange()
			return !progressOf(t, old).Changing
		})
	}
	signal := func(sig syscall.Signal) {
		for _, s := range pollers {
			rig.Must(t, s.Signal(sig))
		}
	}

	follows()
	changeRing(c.addSpare()...)
	signal(syscall.SIGSTOP)
	pollsItself()
	signal(syscall.SIGCONT)
	follows()
	for _, server := range c.Caches {
		rig.DialRedis(t, server.Addr(), 0).Want("OK", "FLUSHALL")
	}
	follows()
	for _, s := range pollers {
		rig.Must(t, s.Kill())
	}
	pollsItself()
	t.Logf("%d rounds of writes were read back", round)
}
