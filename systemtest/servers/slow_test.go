package servers

import (
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
)

// These tests guard P9 where something is slow, and nothing is dead. Their sleeps are the faults.

func TestASidecarsOwnPauseDeletesNoKeys(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(2)
	c := r.start(atDefaults(planOf(servers...)), 1)
	s := c.first()
	keys := sessions("v1").write(s.endpoint)

	rig.Must(r, s.Signal(syscall.SIGSTOP))
	time.Sleep(8 * time.Second)
	rig.Must(r, servers[0].Pause())
	rig.Must(r, s.Signal(syscall.SIGCONT))
	time.Sleep(4 * time.Second)
	rig.Must(r, servers[0].Resume())

	c.awaitWell()
	keys.wantAfterOutage(s.endpoint)
}

func TestAServerThatAnswersDuringASlowCommitKeepsItsKeys(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(2)
	c := r.start(atDefaults(r.withRows(planOf(servers...))), 1)
	keys := sessions("v1").write(c.first().endpoint)
	catalog := rig.Connect(t, c.Plan.Catalog)
	exec := func(sql string) int64 {
		tag, err := catalog.Exec(t.Context(), sql)
		rig.Must(r, err)
		return tag.RowsAffected()
	}

	rig.Must(r, servers[0].Pause())
	c.awaitState("c1", "down")
	exec("begin; select from ringside.catalog for update")
	time.Sleep(7 * time.Second) // by then the server is dead, so the next commit gives it up
	const fresh = `select from pg_locks where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))
		and waitstart > clock_timestamp() - interval '300 ms'`
	rig.Eventually(r, func() error { return equal(exec(fresh) > 0, true) })
	rig.Must(r, servers[0].Resume())
	c.await(func(p progress) error { return equal(p.server("c1").Well, true) })
	time.Sleep(time.Second)
	exec("rollback")

	c.awaitWell()
	keys.wantAfterOutage(c.first().endpoint)
}

func TestAChangeRepeatsACheckThatTimesOut(t *testing.T) {
	r := newFixture(t)
	c, slow := r.start(atDefaults(planOf(r.newServer())), 1), r.newServer()
	slow.do("CLIENT", "PAUSE", "2000", "WRITE")
	c.first().MustRun("cache", "add", "c2", slow.addr)
	c.awaitState("c2", "active")
}
