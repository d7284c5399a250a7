package servers

import (
	"syscall"
	"testing"

	"ringside/internal/rig"
)

// These tests guard P3 and invariant I4: a resync brings older copies of rows back to a server and leaves its run_id.

// A pair is a cluster with rows under load, whose server c1 has a replica that ringside does not know.
type pair struct {
	*cluster
	servers          []*server
	primary, replica *server
	rows             *rowLoad
}

func (r *fixture) startPair(servers int) *pair {
	r.Helper()
	p := &pair{servers: r.newServers(servers), replica: r.newServer()}
	p.primary = p.servers[0]
	p.cluster = r.start(r.withRows(planOf(p.servers...)), 2)
	p.rows = p.startRowLoad(p.servers...)
	return p
}

// startPairBehindRelay is startPair with one server, whose address can be moved.
func (r *fixture) startPairBehindRelay() (*pair, *rig.Relay) {
	r.Helper()
	p := &pair{primary: r.newServer(), replica: r.newServer()}
	address := rig.NewRelay(r, p.primary.addr, nil)
	p.cluster = r.start(r.withRows(withErrorReplies(planAt(address.Addr()))), 2)
	p.rows = p.startRowLoad(p.primary)
	return p, address
}

// hurry makes a resync take less than the time between two probes: Redis drives replication by its timer.
func (p *pair) hurry() {
	p.r.Helper()
	p.primary.do("CONFIG", "SET", "hz", "200")
	p.replica.do("CONFIG", "SET", "hz", "200")
}

// replicate returns when the replica has the copies of rows that the sidecars read on the primary.
func (p *pair) replicate() {
	p.r.Helper()
	p.replica.follow(p.primary)
	p.replica.awaitReplicated(p.primary)
}

// outdateReplica writes the cold rows, and makes sure that the test is about something: the former replica has copies,
// and they are all stale.
func (p *pair) outdateReplica() {
	p.r.Helper()
	p.rows.writeCold()
	if copies, fresh := len(p.replica.rowCopies()), p.rows.cached(p.replica); copies == 0 || fresh > 0 {
		p.r.Fatalf("the former replica has copies of %d rows, %d of them up to date", copies, fresh)
	}
}

// resync gives the primary the data of its former replica, and makes it a primary again as fast as Redis can.
func (p *pair) resync() {
	p.r.Helper()
	p.primary.follow(p.replica)
	p.primary.promote()
}

var oneAndThreeServers = map[string]int{"one server": 1, "three servers": 3}

func TestASentinelFailoverAndFailbackServeNoStaleRow(t *testing.T) {
	rig.Soak(t)
	eachCase(t, oneAndThreeServers, func(r *fixture, servers int) {
		p := r.startPair(servers)
		p.replicate()
		app := p.startApplication(p.primary)
		p.replica.awaitReplicated(p.primary)
		guard := r.newSentinel(p.primary)

		// Sentinel leaves the former primary writable for a while. The test ends that while when it has written.
		guard.failOver(p.replica)
		p.outdateReplica()
		guard.demote(p.primary)
		p.rows.readAll()
		p.first().awaitProblem("c1", "replica")
		p.rows.readAll()

		guard.failOver(p.primary)
		p.rows.check(p.servers...)
		app.check()
	})
}

func TestAResyncBetweenTwoProbesServesNoStaleRow(t *testing.T) {
	rig.Soak(t)
	eachCase(t, oneAndThreeServers, func(r *fixture, servers int) {
		p := r.startPair(servers)
		p.hurry()
		for range 3 {
			p.replicate()
			p.replica.promote()
			p.outdateReplica()
			p.resync()
			p.rows.readAll()
			p.awaitWell()
			p.rows.writeCold()
			p.rows.awaitCached(p.servers...)
		}
		p.rows.check(p.servers...)
	})
}

// TestAResyncWhileTheSidecarsStandStillServesNoStaleRow has them wake with reads and the change of role both waiting.
func TestAResyncWhileTheSidecarsStandStillServesNoStaleRow(t *testing.T) {
	rig.Soak(t)
	p := newFixture(t).startPair(1)
	p.hurry()
	p.replicate()
	p.awaitWell() // the first replica has changed the replid
	p.rows.writeCold()
	p.rows.awaitCached(p.primary)
	p.replica.awaitReplicated(p.primary)
	p.replica.promote()
	p.outdateReplica()
	for _, s := range p.sidecars {
		rig.Must(p.r, s.Signal(syscall.SIGSTOP))
	}
	p.resync()
	for _, s := range p.sidecars {
		rig.Must(p.r, s.Signal(syscall.SIGCONT))
	}
	p.rows.check(p.primary)
}

// TestAResyncFromABackupServesNoStaleRow has a primary that never had a replica, so no probe could warn of the resync.
func TestAResyncFromABackupServesNoStaleRow(t *testing.T) {
	eachCase(t, map[string]bool{"the first server": false, "after the name has moved": true}, func(r *fixture, moved bool) {
		rig.SoakIf(r, moved)
		p, address := r.startPairBehindRelay()
		if moved {
			p.primary = r.newServer()
			address.MoveTo(p.primary.addr)
			p.first().try(command{"WATCH", "key"}) // needs a connection of its own, which meets the new server
			p.rows.awaitCached(p.primary)
		}
		p.replica.restoreBackupOf(p.primary)
		p.hurry()
		p.outdateReplica()
		p.resync()
		p.rows.readAll()
		p.rows.check(p.primary)
	})
}

func TestAResyncWhileNoSidecarRunsServesNoStaleRow(t *testing.T) {
	rig.Soak(t)
	eachCase(t, oneAndThreeServers, func(r *fixture, servers int) {
		p := r.startPair(servers)
		p.replicate()
		p.replica.promote()
		p.outdateReplica()
		p.stop()
		p.resync()
		p.startTogether()
		p.rows.check(p.servers...)
	})
}

// TestALaggingReplicaBehindTheAddressServesNoStaleRow has a failover that loses the latest invalidations.
func TestALaggingReplicaBehindTheAddressServesNoStaleRow(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	p, address := r.startPairBehindRelay()
	p.replicate()
	p.replica.promote()
	p.outdateReplica()

	address.MoveTo(p.replica.addr)
	rig.Must(r, p.primary.Kill())
	p.rows.check(p.replica)
}
