package servers

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// These tests guard that a cluster gets one id, however its sidecars start (P1), and that all its parts carry it.

// wantOneCluster waits until the sidecars agree, and fails unless all servers carry their id and all keys are shared.
func (c *cluster) wantOneCluster(servers []*server) {
	c.r.Helper()
	c.awaitWell()
	id := c.first().clusterID()
	for _, s := range servers {
		s.awaitMarker(id)
	}
	keys := sessions("v1").write(c.first().endpoint)
	var names []string
	for _, s := range c.sidecars {
		names = append(names, s.Name)
	}
	for _, s := range c.sidecars {
		s.awaitMembers(names...)
		keys.want(s.endpoint)
		s.MustRun("status")
	}
}

func (r *fixture) newClusterOf(sidecars int, p rig.Plan) *cluster {
	c := r.newCluster("a", p)
	for range sidecars {
		c.add()
	}
	return c
}

func TestSidecarsThatStartTogetherEndWithOneID(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		rig.SoakIf(r, rows)
		servers := r.newServers(3)
		c := r.newClusterOf(4, r.withRowsIf(rows, planOf(servers...)))
		c.startTogether()
		c.wantOneCluster(servers)
	})
}

func TestSidecarsThatStartBeforeTheirServersEndWithOneID(t *testing.T) {
	rig.Soak(t)
	eachCase(t, map[string]bool{"all servers at once": false, "one server first": true}, func(r *fixture, oneFirst bool) {
		servers := r.newServers(3)
		for _, s := range servers {
			s.shutDown()
		}
		c := r.newClusterOf(3, planOf(servers...))
		for _, s := range c.sidecars {
			rig.Must(r, s.Launch())
		}
		// Neither a server nor a peer can give them a ring, so they are not ready.
		for _, s := range c.sidecars {
			rig.Await(r, s.Name+" says that it lacks the ring", func() bool {
				return strings.Contains(s.Printed(), "not ready until this sidecar has the cluster's ring")
			})
		}
		c.first().awaitProblem("does not know its cluster")

		if servers[2].restart(); oneFirst {
			c.await(func(p progress) error { return equal(p.Cluster != "", true) })
		}
		servers[1].restart()
		servers[0].restart()
		for _, s := range c.sidecars {
			rig.Must(r, s.AwaitReady(r.Context()))
		}
		c.wantOneCluster(servers)
	})
}

// TestSidecarsThatSeeDifferentServersFirstEndWithOneID has no server on which the two could meet at their start.
func TestSidecarsThatSeeDifferentServersFirstEndWithOneID(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(2)
	c := r.newClusterOf(2, planOf(servers...))
	servers[1].shutDown()
	c.sidecars[0].start()
	servers[0].do("SAVE")
	servers[0].shutDown()
	c.sidecars[0].awaitProblem("c1")

	servers[1].restart()
	c.sidecars[1].start()
	servers[0].restart()
	c.wantOneCluster(servers)
}

// TestASidecarWaitsForTheIDOfAPeerThatSeesFewerServers plays the peer, which is about to mark c2 and cannot reach c1.
func TestASidecarWaitsForTheIDOfAPeerThatSeesFewerServers(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(2)
	peer := r.start(planOf(servers...), 1)
	id, marker := peer.first().clusterID(), servers[1].marker()
	peer.stop()
	for _, s := range servers {
		s.want("OK", "FLUSHALL")
	}
	servers[1].want("OK", "SET", "rs:founding", "the peer's")

	c := r.newClusterOf(1, planOf(servers...))
	rig.Must(r, c.first().Launch())
	servers[0].awaitReply("1", "EXISTS", "rs:founding")
	servers[1].want("OK", "SET", "rs:ring", marker)
	rig.Must(r, c.first().AwaitReady(r.Context()))
	c.wantOneCluster(servers)
	rig.Must(r, equal(c.first().clusterID(), id))
	servers[0].want("0", "EXISTS", "rs:founding")
}

func TestTheIDOutlivesAllDataDirs(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(2)
	c := r.start(planOf(servers...), 1)
	id, keys := c.first().clusterID(), sessions("v0").write(c.first().endpoint)
	c.stop()

	c = r.newClusterOf(2, planOf(servers...))
	c.startTogether()
	keys.want(c.first().endpoint)
	c.wantOneCluster(servers)
	rig.Must(r, equal(c.first().clusterID(), id))
}

// TestReplicationSlotsCarryTheID has two clusters whose shards have one name and lie on one PostgreSQL server.
func TestReplicationSlotsCarryTheID(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	for _, name := range []string{"x", "y"} {
		redis := r.newServer()
		s := r.newCluster(name, r.withRows(planOf(redis))).add().start()
		rig.Must(r, equal(s.awaitSlot(), "ringside_s1_"+s.clusterID()))
		s.cacheRowsOn(redis, "user")
		r.query(s.cluster.Plan.Shards[0].DSN, "update public.users set name = 'changed' where id = 0 returning name")
		s.awaitReply("changed", "HGET", rowKey(0), "name")
	}
}
