package servers

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// These tests guard P9 between clusters: what carries another id is not used, not changed, and named by status.

// startProduction starts the cluster that must not be harmed, with rows and sessions on its only server.
func (r *fixture) startProduction(rows bool) (*sidecar, *server) {
	r.Helper()
	redis := r.newServer()
	p := planOf(redis)
	if rows {
		p = r.withRowsNamed("production", p)
	}
	s := r.newCluster("production", withErrorReplies(p)).add().start()
	s.cluster.awaitWell()
	sessions("production").write(s.endpoint)
	if redis.awaitReply("1", "EXISTS", "rs:ready"); rows {
		s.cacheRowsOn(redis, "production")
	}
	return s, redis
}

func TestAServerThatAnotherClusterUsesIsLeftAlone(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		rig.SoakIf(r, rows)
		production, shared := r.startProduction(rows)
		marker, own := shared.marker(), r.newServer()
		p := planOf(shared, own)
		if rows {
			p = r.withRowsNamed("staging", p)
		} else {
			p.Label = "staging" // without a catalog, sidecars with one label and one server are one cluster
		}
		staging := r.newCluster("staging", p).add().start()

		if staging.awaitProblem("c1", "another cluster", production.clusterID()); rows {
			staging.wantRowsNamed("staging")
		}
		for _, reply := range staging.try(sessions("").reads()...) {
			if reply != rig.NilReply && !isError(reply) {
				r.Fatalf("staging serves %s", reply)
			}
		}
		staging.wantRefused("another cluster", "claim", "c1")
		staging.change("remove", "c1", "--lose-keys")
		staging.cluster.awaitNoChange()
		staging.wantRefused("another cluster", "add", "c3", shared.addr)
		staging.wantRefused("another cluster", "add", "c3", shared.addr, "--flush")
		sessions("staging").write(staging.endpoint)

		rig.Must(r, equal(shared.marker(), marker))
		sessions("production").want(production.endpoint)
		if production.cluster.awaitWell(); rows {
			staging.cacheRowsOn(own, "staging")
			production.wantRowsNamed("production")
		}
	})
}

func TestAServerOfAFormerClusterIsUsedOnlyAfterAClaim(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		former, used := r.startProduction(true)
		formerID := former.clusterID()
		former.MustStop()
		unchanged := used.snapshot()
		c := r.newCluster("a", withErrorReplies(r.withRowsIf(rows, planOf(used))))
		s := c.add().start()

		s.awaitProblem("c1", formerID, "ringside cache claim c1")
		sessions("").wantCacheDown(s.endpoint, "c1")
		if rows {
			s.wantRowsNamed("user")
		}
		unchanged()

		s.change("claim", "c1")
		c.awaitWell()
		used.awaitMarker(s.clusterID())
		sessions("production").want(s.endpoint)
		if rows {
			s.cacheRowsOn(used, "user")
		}
	})
}

func TestAServerOfAFormerClusterIsAddedOnlyWithFlush(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	former, used := r.startProduction(true)
	former.MustStop()
	unchanged := used.snapshot()
	s := r.start(r.withRows(planOf(r.newServer())), 1).first()

	s.wantRefused("another cluster", "add", "c2", used.addr)
	unchanged()

	s.change("add", "c2", used.addr, "--flush")
	r.awaitDeletion("c2", sessionCount)
	used.awaitMarker(s.clusterID())
	sessions("").wantGone(s.endpoint)
	s.cacheRowsOn(used, "user")

	// The former cluster comes back, and finds that the server is no longer its own.
	keys := sessions("v1").write(s.endpoint)
	former.start().awaitProblem("c1", s.clusterID())
	former.wantRowsNamed("production")
	sessions("").wantCacheDown(former.endpoint, "c1")
	keys.want(s.endpoint)
	s.wantRowsNamed("user")
}

// TestAnotherClustersServerAtAKnownAddressIsLeftAlone has a disposable c1, which a restart of its own would empty.
func TestAnotherClustersServerAtAKnownAddressIsLeftAlone(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	production, theirs := r.startProduction(false)
	unchanged := theirs.snapshot()
	m := r.startMove(false)

	m.address.MoveTo(theirs.addr)
	m.address.Cut()
	m.first().awaitProblem("c1", production.clusterID())
	m.awaitState("c1", "down")
	m.first().awaitEndOfOutage()
	sessions("v1").write(m.first().endpoint).want(m.first().endpoint)
	unchanged()
	sessions("production").want(production.endpoint)
}

// shardState is what a cluster that meddled with a shard or a catalog would change.
func (r *fixture) shardState(dsn string) string {
	r.Helper()
	return r.query(dsn, `select concat_ws(' ',
		(select md5(string_agg(v::text, '')) from ringside.view v),
		(select md5(string_agg(t::text, '')) from ringside.catalog t),
		(select sum(visits) from public.users),
		(select string_agg(slot_name, ',') from pg_replication_slots where database = current_database()))`)
}

// stopWithSlot stops a cluster once it has made all that it makes in its database.
func (s *sidecar) stopWithSlot() {
	s.r.Helper()
	s.awaitSlot()
	s.MustStop()
}

// wantShardDown reads and writes a hot row, which no test of this file has cached.
func (s *sidecar) wantShardDown() {
	s.r.Helper()
	row := rowKey(coldRows)
	for _, reply := range s.try(command{"HGET", row, "name"}, command{"HINCRBY", row, "visits", "1"}) {
		if !strings.HasPrefix(reply, "-SHARDDOWN s1") {
			s.r.Fatalf("got %s, want SHARDDOWN", reply)
		}
	}
}

func TestAnotherClustersShardIsLeftAlone(t *testing.T) {
	r := newFixture(t)
	production, _ := r.startProduction(true)
	id, theirs := production.clusterID(), production.cluster.Plan.Shards[0].DSN
	production.stopWithSlot()
	before := r.shardState(theirs)

	p := withShard(planOf(r.newServer()), r.newDatabase("catalog"), theirs)
	c := r.newCluster("a", p)
	s := c.add()
	s.wantNoStart("shard s1", id)

	c.Plan.Shards[0].DSN = r.newDatabase("user")
	s.start().wantRowsNamed("user")
	if got := s.Run("shard", "add", "s2", theirs); got.Code != 1 || !strings.Contains(got.Stderr, id) {
		r.Errorf("shard add: %+v, want exit 1 with %s", got, id)
	}

	s.MustStop()
	c.Plan.Shards[0].DSN = theirs
	s.start().awaitProblem("shard s1", id)
	s.wantShardDown()
	rig.Must(r, equal(r.shardState(theirs), before))
}

func TestAnotherClustersShardBehindAMovedNameIsLeftAlone(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	production, _ := r.startProduction(true)
	id, theirs := production.clusterID(), production.cluster.Plan.Shards[0].DSN
	production.stopWithSlot()
	p := withShard(planOf(r.newServer()), r.newDatabase("catalog"), r.newDatabase("user"))
	s := r.start(p, 1).first()
	s.awaitSlot()
	before := r.shardState(theirs)

	r.swapDatabases(p.Shards[0].DSN, theirs)
	s.awaitProblem("s1", id)
	s.wantShardDown()
	rig.Must(r, equal(r.shardState(p.Shards[0].DSN), before))

	r.swapDatabases(p.Shards[0].DSN, theirs)
	s.cluster.awaitWell()
	s.wantRowsNamed("user")
}

func TestAnotherClustersCatalogIsLeftAlone(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	production, _ := r.startProduction(true)
	id, theirs := production.clusterID(), production.cluster.Plan.Catalog
	production.stopWithSlot()
	before := r.shardState(theirs)
	c := r.start(r.withRows(planOf(r.newServers(2)...)), 1)
	s := c.first()
	ownID, keys := s.clusterID(), sessions("v1").write(s.endpoint)

	s.MustStop()
	c.Plan.Catalog = theirs
	s.start().awaitProblem("catalog", id, ownID)
	rig.Must(r, equal(s.clusterID(), ownID))
	keys.want(s.endpoint)
	s.wantRowsNamed("user")
	s.wantRefused("catalog", "weight", "c1", "2")
	rig.Must(r, equal(r.shardState(theirs), before))

	s.MustStop()
	c.Plan.Catalog = c.Plan.Shards[0].DSN
	s.start()
	c.awaitWell()
}

// TestClustersWithOneGossipLabelDoNotMerge has a sidecar of one cluster start at the address of the other's dead one.
func TestClustersWithOneGossipLabelDoNotMerge(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		clusters := map[string]*cluster{}
		for _, name := range []string{"x", "y"} {
			c := r.newCluster(name, r.withRowsIf(rows, planOf(r.newServer())))
			c.add().start().do("SET", "who", name)
			clusters[name] = c
		}
		x, y := clusters["x"], clusters["y"]
		ids := map[string]string{"x": x.first().clusterID(), "y": y.first().clusterID()}
		x2 := x.add().start()
		x.first().awaitMembers("x1", "x2")
		rig.Must(r, x2.Kill())
		y2 := y.add()
		y2.Gossip = x2.Gossip
		y2.start()

		x.first().awaitProblem("y2", ids["y"])
		y2.awaitProblem("x1", ids["x"])
		x.first().awaitMembers("x1")
		for _, s := range []*sidecar{x.first(), y.first(), y2} {
			name := s.cluster.prefix
			s.want(name, "GET", "who")
			rig.Must(r, equal(s.clusterID(), ids[name]))
			rig.Must(r, equal(s.node("c1").Addr, s.cluster.Plan.Caches[0].Addr))
		}
		y.first().awaitMembers("y1", "y2")
		y2.awaitMembers("y1", "y2")
	})
}
