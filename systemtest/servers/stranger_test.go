package servers

import (
	"testing"

	"ringside/internal/rig"
)

// These tests guard P9 for data that ringside did not make: on a stranger's server, or from before the first start.

const library = "#!lua name=theirs\nredis.register_function('answer', function() return 42 end)"

// fill gives a server 1,000 keys and a function, as an application that does not know ringside would.
func (s *server) fill() keySet {
	s.r.Helper()
	s.do("FUNCTION", "LOAD", library)
	return newKeySet("theirs", 1000, "v").write(s.endpoint)
}

// An intrusion is a cluster in which a stranger's server has come up at the address of c1.
type intrusion struct {
	*cluster
	stranger          *server
	address           *rig.Relay
	own               *server
	onC1              keySet
	strangerUnchanged func()
}

func (r *fixture) startIntrusion(mode string) *intrusion {
	r.Helper()
	servers := r.newServers(3)
	in := &intrusion{own: servers[0], stranger: r.newServer(), address: rig.NewRelay(r, servers[0].addr, nil)}
	in.stranger.fill()
	in.strangerUnchanged = in.stranger.snapshot()
	p := planOf(servers...)
	p.Caches[0] = rig.Cache{Addr: in.address.Addr(), Keys: plainKeys(mode)}
	in.cluster = r.start(p, 2)
	in.onC1 = sessions("v1").write(in.first().endpoint).on(in.own)

	in.address.MoveTo(in.stranger.addr)
	in.address.Cut()
	in.awaitState("c1", "down")
	for _, s := range in.sidecars {
		s.awaitProblem("c1", "1000 keys")
		s.awaitMetric(`ringside_cache_server_up{server="c1"} 0`)
	}
	return in
}

func TestAStrangerAtADisposableServersAddressIsEmptiedOnlyByOrder(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	in := r.startIntrusion("disposable")
	s := in.first()
	s.awaitEndOfOutage()
	written := sessions("v2").write(s.endpoint)
	in.strangerUnchanged()

	in.awaitNoChange()
	s.change("remove", "c1")
	s.wantRefused("holds 1000 keys", "add", "c1", in.address.Addr())
	in.strangerUnchanged()
	r.wantNoDeletion()

	s.change("add", "c1", in.address.Addr(), "--flush")
	r.awaitDeletion("c1", 1000)
	in.stranger.want("", "KEYS", "theirs:*")
	written.on(in.stranger)
	written.want(in.sidecars[1].endpoint)
}

func TestAStrangerAtAKeepServersAddressIsLeftAlone(t *testing.T) {
	r := newFixture(t)
	in := r.startIntrusion("keep")
	in.onC1.wantCacheDown(in.first().endpoint, "c1")

	in.address.MoveTo(in.own.addr)
	in.address.Cut()
	in.awaitWell()
	sessions("v1").wantAfterOutage(in.sidecars[1].endpoint)
	in.strangerUnchanged()
}

func TestAClaimedStrangerIsUsedWithWhatItHolds(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	in := r.startIntrusion("keep")
	in.first().awaitProblem("c1", "ringside cache claim c1")

	in.first().change("claim", "c1")
	in.awaitState("c1", "active")
	in.sidecars[1].awaitEndOfOutage()
	in.onC1.write(in.sidecars[1].endpoint).want(in.stranger.endpoint)
	newKeySet("theirs", 1000, "v").want(in.stranger.endpoint)
	in.stranger.want("42", "FCALL", "answer", "0")
	r.wantNoDeletion()
}

func TestKeysFromBeforeTheFirstStartAreNeverDeleted(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		rig.SoakIf(r, rows)
		servers, spare := r.newServers(2), r.newServer()
		theirs := servers[0].fill()
		c := r.newCluster("a", r.withRowsIf(rows, planOf(servers...)))
		s := c.add().start()
		s.awaitProblem("c1", "keys that it does not own", "ringside cache adopt")
		if len(r.logged("level=WARN", "ringside cache adopt", " keys=")) == 0 {
			r.Error("the start gave no warning that counts the hidden keys")
		}
		s.wantRefused("ringside cache adopt", "add", "c3", spare.addr)

		own := sessions("v1").write(s.endpoint)
		servers[0].do("SAVE")
		servers[0].restart()
		own.wantAfterOutage(s.endpoint)
		theirs.want(servers[0].endpoint)
		servers[0].want("42", "FCALL", "answer", "0")
		r.wantNoDeletion()
	})
}

// TestAnExistingRedisSurvivesItsRestart is how people try ringside: one sidecar in front of the Redis that they have.
func TestAnExistingRedisSurvivesItsRestart(t *testing.T) {
	rig.Soak(t)
	type existing struct {
		args        []string
		sidecarDown bool
	}
	cases := map[string]existing{
		"AOF":                        {args: withAOF},
		"RDB":                        {args: []string{"--save", "3600 1"}},
		"RDB, while no sidecar runs": {args: []string{"--save", "3600 1"}, sidecarDown: true},
	}
	eachCase(t, cases, func(r *fixture, e existing) {
		redis := r.newServer(e.args...)
		theirs := redis.fill()
		c := r.start(withErrorReplies(r.withRows(planOf(redis))), 1)
		s := c.first()
		theirs.want(s.endpoint)
		own := sessions("v1").write(s.endpoint)

		if e.sidecarDown {
			s.MustStop()
		}
		if redis.restart(); e.sidecarDown {
			s.start()
		}
		theirs.wantAfterOutage(s.endpoint)
		own.want(s.endpoint)
		redis.want("42", "FCALL", "answer", "0")
		c.awaitWell()
		r.wantNoDeletion()
	})
}

// TestABackupFromBeforeRingsideIsRefusedUntilItIsClaimed has the right data without the marker.
func TestABackupFromBeforeRingsideIsRefusedUntilItIsClaimed(t *testing.T) {
	r := newFixture(t)
	redis := r.newServer()
	theirs := redis.fill()
	redis.do("SAVE")
	unchanged := redis.snapshot()
	c := r.start(withErrorReplies(planOf(redis)), 1)
	s := c.first()

	redis.restart()
	s.awaitProblem("c1", "1000 keys", "ringside cache claim c1")
	theirs.wantCacheDown(s.endpoint, "c1")
	unchanged()

	s.change("claim", "c1")
	theirs.want(s.endpoint)
	c.awaitWell()
}

// TestAServerThatLostItsMarkerGetsItBack has an operator's FLUSHALL; without the marker a restart would be refused.
func TestAServerThatLostItsMarkerGetsItBack(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	redis := r.newServer(withAOF...)
	s := r.start(withErrorReplies(planOf(redis)), 1).first()
	redis.do("FLUSHALL")
	keys := sessions("v1").write(s.endpoint)
	redis.awaitMarker(s.clusterID())
	redis.restart()
	keys.wantAfterOutage(s.endpoint)
}
