package servers

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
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

func (r *fixture) startFull(complete func(p rig.Plan) rig.Plan) *fullCluster {
	r.Helper()
	f := &fullCluster{full: r.newServer(slices.Concat(smallMemory, withAOF)...)}
	f.cluster = r.start(complete(impatientPlan(f.full, r.newServer(), r.newServer())), 2)
	f.app = f.startApplication(f.full)
	f.ballast = f.app.lock + "ballast"
	f.full.overfill(f.ballast)
	return f
}

// check fails unless clients can read the full server's keys, and make room there.
func (f *fullCluster) check() {
	f.r.Helper()
	for _, s := range f.sidecars {
		if f.app.sessions.wantAfterOutage(s.endpoint); len(f.Plan.Shards) > 0 {
			s.wantRowsNamed("user")
		}
	}
	if reply := f.first().try(command{"SET", f.app.counter, "1000"})[0]; !strings.HasPrefix(reply, "-OOM") {
		f.r.Fatalf("SET on the full server: %s, want OOM", reply)
	}
	f.first().do("DEL", f.ballast)
	f.full.awaitReply("0", "RPUSHX", "no-such-list", "x") // a server may free memory in the background
	f.first().want("OK", "SET", f.app.counter, "1000")
	f.app.check()
}

func TestAFullKeepServerIsServedAfterARestart(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		rig.SoakIf(r, rows)
		f := r.startFull(func(p rig.Plan) rig.Plan { return r.withRowsIf(rows, p) })
		f.full.restart()
		f.check()
	})
}

// TestAFullKeepServerIsServedWhenTheCatalogReturnsLater has the order of a power failure: no sidecar can take the
// server in before it has refused writes for long.
func TestAFullKeepServerIsServedWhenTheCatalogReturnsLater(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	f := r.startFull(func(p rig.Plan) rig.Plan {
		return withShard(p, r.newDatabase("catalog"), r.newDatabase("user"))
	})
	reopen := r.closeDatabase(f.Plan.Catalog)
	f.full.restart()
	over := time.After(7 * time.Second) // a sidecar votes against a server that has refused writes for 5 s
	f.first().awaitProblem("c1", "not taken in")
	f.first().awaitProblem("the catalog cannot be asked")
	<-over
	reopen()
	f.check()
}

func TestAFullServerIsServedAtTheFirstStart(t *testing.T) {
	rig.Soak(t)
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
	rig.Soak(t)
	r := newFixture(t)
	full := r.newServer(smallMemory...)
	c := r.start(r.withRows(planOf(full, r.newServer(), r.newServer())), 1)
	onFull := sessions("v1").write(c.first().endpoint).on(full)
	full.overfill(onFull.names[0])
	full.do("SAVE")

	rig.Must(r, full.Kill())
	onFull.wantGoneAfterOutage(c.first().endpoint)
	full.restart()
	r.awaitDeletion("c1", len(onFull.names))
	c.awaitWell()
}
