package servers

import (
	"slices"
	"testing"
	"time"
)

// These tests guard against a deadlock: only clients can make room on a full server, and they reach it only if a
// sidecar takes it in although it refuses writes.

var smallMemory = []string{"--maxmemory", "4mb"}

// overfill writes a key that takes the server beyond smallMemory.
func (s *server) overfill(key string) {
	s.r.Helper()
	s.do("SETRANGE", key, "8000000", "x")
	s.awaitReply("-OOM", "RPUSHX", "no-such-list", "x")
}

// A fullCluster has a keep server c1 that is full.
type fullCluster struct {
	*cluster
	full    *server
	app     *application
	ballast string
}

func (r *fixture) startFull(complete func(p plan) plan) *fullCluster {
	r.Helper()
	f := &fullCluster{full: r.newServer(slices.Concat(smallMemory, withAOF)...)}
	f.cluster = r.start(complete(planOf(f.full, r.newServer(), r.newServer())), 2)
	f.app = f.startApplication(f.full)
	f.ballast = f.app.lock + "ballast"
	f.full.overfill(f.ballast)
	return f
}

// check fails unless clients can read the full server's keys, and make room there.
func (f *fullCluster) check() {
	f.r.Helper()
	for _, s := range f.sidecars {
		if f.app.sessions.want(s.endpoint); f.shard != "" {
			s.wantRowsNamed("user")
		}
	}
	f.first().awaitReply("-OOM", "SET", f.app.counter, "1000")
	f.first().do("DEL", f.ballast)
	f.first().awaitReply("OK", "SET", f.app.counter, "1000")
	f.app.check()
}

func TestAFullKeepServerIsServedAfterARestart(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		f := r.startFull(func(p plan) plan { return r.withRowsIf(rows, p) })
		f.full.restart()
		f.check()
	})
}

// TestAFullKeepServerIsServedWhenTheCatalogReturnsLater has the order of a power failure: no sidecar can take the
// server in before it has refused writes for long.
func TestAFullKeepServerIsServedWhenTheCatalogReturnsLater(t *testing.T) {
	r := newRig(t)
	f := r.startFull(func(p plan) plan {
		p.catalog, p.shard = r.newDatabase("catalog"), r.newDatabase("user")
		return p
	})
	reopen := r.closeDatabase(f.catalog)
	f.full.restart()
	over := time.After(7 * time.Second) // a sidecar votes against a server that has refused writes for 5 s
	f.first().awaitProblem("c1", "not taken in")
	f.first().awaitProblem("the catalog cannot be asked")
	<-over
	reopen()
	f.check()
}

func TestAFullServerIsServedAtTheFirstStart(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		full := r.newServer(smallMemory...)
		theirs := full.fill()
		full.overfill("ballast")
		c := r.newCluster("a", r.withRowsIf(rows, planOf(full)))
		s := c.add().start()
		theirs.want(s.endpoint)
		s.do("DEL", "ballast")
		c.awaitWell()
		full.awaitMarker(s.clusterID())
	})
}

func TestAFullDisposableServerIsEmptiedAfterARestart(t *testing.T) {
	r := newRig(t)
	full := r.newServer(smallMemory...)
	c := r.start(r.withRows(planOf(full, r.newServer(), r.newServer())), 1)
	onFull := sessions("v1").write(c.first().endpoint).on(full)
	full.overfill(onFull.names[0])
	full.do("SAVE")

	r.must(full.Kill())
	onFull.wantGone(c.first().endpoint)
	full.restart()
	r.awaitDeletion("c1", len(onFull.names))
	c.awaitWell()
}
