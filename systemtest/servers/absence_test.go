package servers

import (
	"testing"

	"ringside/internal/rig"
)

// These tests guard what becomes of the share of a server that is away, by its mode (P7, P9).

func TestADisposableServerIsTakenOverAndReturnsEmptied(t *testing.T) {
	type absence struct {
		rows, paused bool
	}
	cases := map[string]absence{"killed": {}, "killed, with rows": {rows: true}, "paused for long": {paused: true}}
	eachCase(t, cases, func(r *fixture, a absence) {
		rig.SoakIf(r, !a.rows)
		servers := r.newServers(3)
		victim := servers[0]
		c := r.start(r.withRowsIf(a.rows, impatientPlan(servers...)), 2)
		s, other := c.sidecars[0], c.sidecars[1]
		old := sessions("v1").write(s.endpoint)
		onVictim := old.on(victim)
		if a.rows {
			s.cacheRowsOn(victim, "user") // the warning does not count these
		}
		victim.do("SAVE")

		if a.paused {
			rig.Must(r, victim.Pause())
		} else {
			rig.Must(r, victim.Kill())
		}
		onVictim.wantGoneAfterOutage(s.endpoint)
		onVictim.wantGoneAfterOutage(other.endpoint)
		rewritten := keySet{names: onVictim.names[:10], value: "v2"}.write(other.endpoint)
		s.awaitProblem("c1")

		if a.paused {
			rig.Must(r, victim.Resume())
		} else {
			victim.restart()
		}
		c.awaitWell()
		c.awaitNoChange()
		r.awaitDeletion("c1", len(onVictim.names))
		rewritten.want(victim.endpoint)
		rewritten.want(s.endpoint)
		onVictim.without(rewritten).wantGone(s.endpoint)
		old.without(onVictim).want(s.endpoint)
	})
}

// TestADisposableServerThatRestartsAtOnceIsEmptied has an RDB that is older than an acknowledged write.
func TestADisposableServerThatRestartsAtOnceIsEmptied(t *testing.T) {
	r := newFixture(t)
	servers := r.newServers(3)
	c := r.start(planOf(servers...), 1)
	s := c.first()
	onVictim := sessions("v1").write(s.endpoint).on(servers[0])
	servers[0].do("SAVE")
	sessions("v2").write(s.endpoint)

	servers[0].restart()
	onVictim.wantGoneAfterOutage(s.endpoint)
	r.awaitDeletion("c1", len(onVictim.names))
	c.awaitWell()
}

func TestAnAbsentKeepServerIsRemovedOnlyWithLoseKeys(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		rig.SoakIf(r, rows)
		victim := r.newServer(withAOF...)
		c := r.start(r.withRowsIf(rows, planOf(victim, r.newServer(), r.newServer())), 2)
		s, other := c.sidecars[0], c.sidecars[1]
		keys := sessions("v1").write(s.endpoint)
		onVictim := keys.on(victim)
		s.wantRefused("c1 answers", "remove", "c1", "--lose-keys")

		rig.Must(r, victim.Kill())
		c.awaitState("c1", "down")
		s.awaitProblem("c1", "ringside cache remove c1 --lose-keys")
		s.wantRefused("--lose-keys", "remove", "c1")
		s.wantRefused("--lose-keys", "drain", "c1")
		onVictim.wantCacheDown(other.endpoint, "c1")

		s.change("remove", "c1", "--lose-keys")
		c.awaitWell()
		onVictim.wantGoneAfterOutage(other.endpoint) // each sidecar refuses lost keys for a moment
		onVictim.wantGoneAfterOutage(s.endpoint)
		keys.without(onVictim).want(other.endpoint)
		sessions("v2").write(other.endpoint).want(s.endpoint)
		if rows {
			s.wantRowsNamed("user")
		}

		victim.restart()
		c.awaitNoChange()
		s.wantRefused("--flush", "add", "c1", victim.addr)
		onVictim.want(victim.endpoint)
	})
}

func TestTheOnlyServerIsRemovedOnlyWithLoseKeys(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		only, next := r.newServer(), r.newServer()
		c := r.start(withErrorReplies(r.withRowsIf(rows, planOf(only))), 2)
		s, other := c.sidecars[0], c.sidecars[1]
		keys := sessions("v1").write(s.endpoint)
		s.wantRefused("c1 answers", "remove", "c1", "--lose-keys")

		rig.Must(r, only.Kill())
		s.awaitProblem("c1", "ringside cache remove c1 --lose-keys")
		keys.wantCacheDown(other.endpoint, "c1")
		s.wantRefused("c1", "remove", "c1")

		s.change("remove", "c1", "--lose-keys")
		c.awaitNoChange()
		s.awaitProblem("no cache server")
		s.change("add", "c2", next.addr)
		c.awaitWell()
		keys.wantGone(other.endpoint)
		sessions("v2").write(other.endpoint).want(next.endpoint)
		if rows {
			s.cacheRowsOn(next, "user")
		}
	})
}

// TestLoseKeysIsRefusedForABusyServer has a server that fails every probe, and is not dead.
func TestLoseKeysIsRefusedForABusyServer(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	busy := r.newServer(append([]string{"--busy-reply-threshold", "10"}, withAOF...)...)
	c := r.start(impatientPlan(busy, r.newServer(), r.newServer()), 1)
	s := c.first()
	keys := sessions("v1").write(s.endpoint)

	end := busy.runEndlessScript()
	s.awaitProblem("c1", "BUSY")
	s.wantRefused("c1 answers", "remove", "c1", "--lose-keys")
	end()
	keys.wantAfterOutage(s.endpoint)
}

// runEndlessScript returns when the server answers BUSY, which it does until the test calls end.
func (s *server) runEndlessScript() (end func()) {
	s.r.Helper()
	runner := &client{addr: s.addr}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer runner.close()
		_, _ = runner.send(command{"EVAL", "while true do end", "0"}) // its only end is an error
	}()
	s.awaitReply("-BUSY", "PING")
	return func() {
		s.do("SCRIPT", "KILL")
		<-ended
	}
}
