package servers

import (
	"testing"

	"ringside/internal/rig"
)

// These tests guard P9 and P3 while the name of a cache server is pointed to another server, and the old one lives.

// A move is a cluster whose server c1 is reached through a relay.
type move struct {
	*cluster
	address   *rig.Relay
	old, next *server
	others    []*server
}

func (r *fixture) startMove(rows bool) *move {
	r.Helper()
	m := &move{old: r.newServer(), next: r.newServer(), others: r.newServers(2)}
	m.address = rig.NewRelay(r, m.old.addr, nil)
	p := planAt(m.address.Addr(), m.others[0].addr, m.others[1].addr)
	m.cluster = r.start(r.withRowsIf(rows, p), 1)
	return m
}

// awaitWritesOn waits until each sidecar sends a key of c1 to the given server.
func (m *move) awaitWritesOn(to *server, key string) {
	m.r.Helper()
	for _, s := range m.sidecars {
		rig.Eventually(m.r, func() error {
			if reply := s.try(command{"SET", key, s.Name})[0]; reply != "OK" && !isOutage(reply) {
				m.r.Fatalf("SET through %s: %s", s.Name, reply)
			}
			return equal(to.do("GET", key), s.Name)
		})
	}
}

func TestAMovedNameIsNotEmptiedByChangesOfTheRing(t *testing.T) {
	rig.Soak(t)
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		m := r.startMove(rows)
		onOld := sessions("v1").write(m.first().endpoint).on(m.old)

		// Only the sidecar that starts later meets the new server by itself.
		m.address.MoveTo(m.next.addr)
		m.add().start()
		m.awaitWritesOn(m.next, onOld.names[0])
		m.awaitWell()
		m.awaitNoChange()
		app := m.startApplication(m.next)
		for i, weight := range []string{"2", "1"} {
			m.sidecars[i].change("weight", "c3", weight)
		}
		app.check()

		onOld.names = onOld.names[1:]
		onOld.want(m.old.endpoint)
	})
}

func TestAMovedNameIsTakenInWhenANewConnectionMeetsIt(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	m := r.startMove(true)
	key := sessions("v1").write(m.first().endpoint).on(m.old).names[0]
	load := m.startRowLoad(append(m.others, m.old)...)

	m.address.MoveTo(m.next.addr)
	m.first().try(command{"WATCH", key}) // needs a connection of its own, which meets the new server
	m.awaitWritesOn(m.next, key)
	m.first().want("OK", "WATCH", key)
	load.check(append(m.others, m.next)...)
	sessions("v2").write(m.first().endpoint).want(m.first().endpoint)
}

func TestANameThatMovesBackServesNoOldKeys(t *testing.T) {
	r := newFixture(t)
	m := r.startMove(false)
	s := m.first()
	s.change("set", "c1", "--plain-keys", "keep")
	onOld := sessions("v1").write(s.endpoint).on(m.old)
	m.old.awaitReply("1", "EXISTS", "rs:ready")
	m.address.MoveTo(m.next.addr)
	m.address.Cut()
	s.awaitEndOfOutage()
	onNext := sessions("v2").write(s.endpoint).on(m.next)
	oldUnchanged := m.old.snapshot()

	m.address.MoveTo(m.old.addr)
	m.address.Cut()
	s.awaitProblem("c1", "replaced")
	onOld.wantCacheDown(s.endpoint, "c1")
	oldUnchanged()

	m.address.MoveTo(m.next.addr)
	m.address.Cut()
	onNext.wantAfterOutage(s.endpoint)
	m.awaitWell()
}

// TestANameThatLeadsToAnotherServerOfTheRingEmptiesNothing has c1, which is disposable, lead to the process of c2.
func TestANameThatLeadsToAnotherServerOfTheRingEmptiesNothing(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	m := r.startMove(false)
	s := m.first()
	onC2 := sessions("v1").write(s.endpoint).on(m.others[0])

	m.address.MoveTo(m.others[0].addr)
	m.address.Cut()
	s.awaitProblem("c1", "is c2")
	m.awaitState("c1", "down")
	onC2.want(s.endpoint)
	r.wantNoDeletion()
}
