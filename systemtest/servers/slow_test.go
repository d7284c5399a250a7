package servers

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// These tests guard P9 where something is slow, and nothing is dead. Their sleeps are the faults.

func TestASidecarsOwnPauseDeletesNoKeys(t *testing.T) {
	r := newRig(t)
	servers := r.newServers(2)
	c := r.start(planOf(servers...).atDefaultLimits(), 1)
	s := c.first()
	keys := sessions("v1").write(s.endpoint)

	r.must(s.proc.Pause())
	time.Sleep(8 * time.Second)
	r.must(servers[0].Pause())
	r.must(s.proc.Resume())
	time.Sleep(4 * time.Second)
	r.must(servers[0].Resume())

	c.awaitWell()
	keys.want(s.endpoint)
}

func TestAServerThatAnswersDuringASlowCommitKeepsItsKeys(t *testing.T) {
	r := newRig(t)
	servers := r.newServers(2)
	c := r.start(r.withRows(planOf(servers...)).atDefaultLimits(), 1)
	keys := sessions("v1").write(c.first().endpoint)
	catalog, err := pgx.Connect(t.Context(), c.catalog)
	r.must(err)
	defer catalog.Close(t.Context())
	exec := func(sql string) int64 {
		tag, err := catalog.Exec(t.Context(), sql)
		r.must(err)
		return tag.RowsAffected()
	}

	r.must(servers[0].Pause())
	c.awaitState("c1", "down")
	exec("begin; select from ringside.catalog for update")
	time.Sleep(7 * time.Second) // by then the server is dead, so the next commit gives it up
	const fresh = `select from pg_locks where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))
		and waitstart > clock_timestamp() - interval '300 ms'`
	r.eventually(func() error { return equal(exec(fresh) > 0, true) })
	r.must(servers[0].Resume())
	c.await(func(p progress) error { return equal(p.server("c1").Well, true) })
	time.Sleep(time.Second)
	exec("rollback")

	c.awaitWell()
	keys.want(c.first().endpoint)
}

func TestAChangeRepeatsACheckThatTimesOut(t *testing.T) {
	r := newRig(t)
	c, slow := r.start(planOf(r.newServer()).atDefaultLimits(), 1), r.newServer()
	slow.do("CLIENT", "PAUSE", "2000", "WRITE")
	c.first().mustRun("cache", "add", "c2", slow.addr)
	c.awaitState("c2", "active")
}
