package servers

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// These tests guard that, without a catalog, a sidecar's file never replaces the cluster's ring unnoticed (P7, P9).

func keepPlan(servers ...*server) rig.Plan {
	p := planOf(servers...)
	p.Config = "plain_keys: keep"
	return p
}

// otherFiles pick the servers of a file that differs from the ring of the first two.
var otherFiles = map[string][]int{
	"one server more":   {0, 1, 2},
	"one server fewer":  {0},
	"another address":   {0, 2},
	"swapped addresses": {1, 0},
}

func pick(servers []*server, indexes []int) (picked []*server) {
	for _, i := range indexes {
		picked = append(picked, servers[i])
	}
	return picked
}

func TestASidecarWithAnotherFileTakesTheClustersRing(t *testing.T) {
	eachCase(t, otherFiles, func(r *fixture, indexes []int) {
		rig.SoakIf(r, len(indexes) != 3)
		servers := r.newServers(3)
		c := r.start(keepPlan(servers[:2]...), 1)
		keys := sessions("v1").write(c.first().endpoint)
		ring := c.first().MustRun("ring")

		c.Plan.Caches = planOf(pick(servers, indexes)...).Caches
		c.add().start()
		c.awaitWell()
		for _, s := range c.sidecars {
			keys.want(s.endpoint)
			rig.Must(r, equal(s.MustRun("ring"), ring))
		}
		rig.Must(r, equal(servers[2].marker(), "(nil)"))
	})
}

// deleteCopies leaves the servers as a build does that writes no copy of the topology.
func deleteCopies(servers []*server) {
	for _, s := range servers {
		s.do("DEL", "rs:copy:topology")
	}
}

// launchUnready starts the sidecar, and returns when it says why it is not ready.
func (s *sidecar) launchUnready(reason string) *sidecar {
	s.r.Helper()
	rig.Must(s.r, s.Launch())
	rig.Await(s.r, s.Name+" is not ready", func() bool {
		page, err := s.TryPage("/readyz")
		return err != nil && strings.Contains(page, reason)
	})
	return s
}

func TestASidecarWithAnotherFileAndNoGossipTakesTheCopy(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(3)
	c := r.start(keepPlan(servers[:2]...), 1)
	keys := sessions("v1").write(c.first().endpoint)
	servers[0].awaitReply("1", "EXISTS", "rs:copy:topology")

	keys.want(r.newCluster("b", keepPlan(servers...)).add().start().endpoint)
	rig.Must(r, equal(servers[2].marker(), "(nil)"))
}

// The stray sidecar's gossip key does not confirm the copy.
func TestASidecarWithAnotherFileAndNoGossipUsesNoServer(t *testing.T) {
	rig.Soak(t)
	eachCase(t, otherFiles, func(r *fixture, indexes []int) {
		servers := r.newServers(3)
		c := r.start(keepPlan(servers[:2]...), 1)
		keys := sessions("v1").write(c.first().endpoint)
		marker := servers[0].marker()

		plan := withErrorReplies(keepPlan(pick(servers, indexes)...))
		plan.Label = `ringside, keys: ["MDEyMzQ1Njc4OWFiY2RlZg=="]`
		stray := r.newCluster("b", plan).add().launchUnready("another ring")
		stray.awaitProblem("another ring", "gossip.join")
		if reply := stray.try(command{"GET", keys.names[0]})[0]; !isError(reply) {
			r.Errorf("a sidecar that does not know the ring reads %q", reply)
		}
		stray.wantRefused("has not been told the cluster's ring", "adopt", "--flush")
		stray.wantRefused("has not been told the cluster's ring", "claim", "c1")

		keys.want(c.first().endpoint)
		rig.Must(r, equal(servers[0].marker(), marker))
	})
}

func TestALostRingIsReportedAndItsKeysComeBack(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(3)
	c := r.start(keepPlan(servers[:2]...), 1)
	keys := sessions("v1").write(c.first().endpoint)
	c.first().change("add", "c3", servers[2].addr)
	c.stop()
	deleteCopies(servers)

	anew := r.newCluster("b", keepPlan(servers[:2]...))
	s := anew.add().start()
	s.awaitProblem("ring was lost", "--adopt")
	anew.awaitNoChange()
	s.MustRun("cache", "adopt")
	s.wantRefused("--adopt keeps them", "add", "c3", servers[2].addr)
	s.change("add", "c3", servers[2].addr, "--adopt")
	s.MustRun("cache", "adopt")
	keys.want(s.endpoint)
	s.MustRun("status")

	// The sidecar that had the lost ring takes its successor from the servers.
	rig.Must(r, equal(c.first().start().MustRun("ring"), s.MustRun("ring")))
}

func TestAServerThatWasGivenUpComesBackWithItsKeys(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		kept := r.newServer("--appendonly", "yes")
		c := r.start(r.withRowsIf(rows, keepPlan(r.newServer(), kept)), 1)
		s := c.first()
		keys := sessions("v1").write(s.endpoint)
		kept.shutDown()
		c.awaitState("c2", "down")
		s.change("remove", "c2", "--lose-keys")
		c.awaitNoChange()

		kept.restart()
		s.change("add", "c2", kept.addr, "--adopt")
		s.awaitProblem("cache adopt")
		s.MustRun("cache", "adopt")
		keys.want(s.endpoint)
		s.change("weight", "c2", "1")
		keys.want(s.endpoint)
		keys.on(kept)
	})
}
