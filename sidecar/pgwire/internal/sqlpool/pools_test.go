package sqlpool

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
	"ringside/shard"
)

// With one sidecar, these budgets leave one and two sessions to SQL clients.
const oneSession, twoSessions = 3, 4

// The tests take turns at one database, because installing a shard costs more than any of them.
func TestPools(t *testing.T) {
	db := newDatabase(t)
	for _, c := range []struct {
		name string
		test func(*testing.T, *database)
	}{
		{"reuse", testReuse},
		{"a session without its slot", testLostSlot},
		{"queue", testQueue},
		{"deadline", testDeadline},
		{"refusals", testRefusals},
		{"users take turns", testUsersTakeTurns},
		{"changes of the shard", testChangesOfTheShard},
		{"a busy sidecar gets most, then its part", testBusySidecar},
		{"sidecars take turns", testSidecarsTakeTurns},
		{"a late sidecar ends no session", testLateSidecar},
	} {
		rig.Await(t, "the sessions of the last test are gone", func() bool {
			var n int
			const sql = `select count(*) from pg_stat_activity where datname = current_database() and usename <> user`
			rig.Must(t, db.conn.QueryRow(t.Context(), sql).Scan(&n))
			return n == 0
		})
		t.Run(c.name, func(t *testing.T) { c.test(t, db) })
	}
}

func testReuse(t *testing.T, db *database) {
	s := newSidecar(t, db, twoSessions, Config{})
	a, b := s.acquire(db.Other), s.acquire(db.Other)
	s.release(a)
	s.release(b)
	s.do(func() {
		if c, ok := s.pools.TryAcquire("s1", db.Owner, a, nil); ok {
			t.Errorf("got the session of %s", c.user)
		}
		for _, c := range [][2]*conn{{nil, b}, {a, a}, {b, b}} {
			allocations := testing.AllocsPerRun(1000, func() {
				got, _ := s.pools.TryAcquire("s1", db.Other, c[0], nil)
				if got != c[1] {
					t.Errorf("preferring %p gives %p, want %p", c[0], got, c[1])
				}
				s.pools.Release(got)
			})
			if allocations > 0 {
				t.Errorf("%v allocations", allocations)
			}
		}
	})

	_, err := db.conn.Exec(t.Context(), `select pg_terminate_backend($1)`, b.PID)
	rig.Must(t, err)
	<-b.gone
	if first, second := s.acquire(db.Other), s.acquire(db.Other); first != a || second == b {
		t.Errorf("after the end of %p: got %p and %p, want %p and a new one", b, first, second, a)
	}
}

func testLostSlot(t *testing.T, db *database) {
	s := newSidecar(t, db, twoSessions, Config{})
	lost, kept := s.acquire(db.Other), s.acquire(db.Other)
	query, err := (&pgproto3.Query{String: "select pg_advisory_unlock_all()"}).Encode(nil)
	rig.Must(t, err)
	_, err = lost.Conn.Write(query)
	rig.Must(t, err)
	s.release(lost)
	s.release(kept)
	rig.Await(t, "the session without a slot is closed", lost.isGone)
	if s.acquire(db.Other) != kept {
		t.Error("the session with a slot was closed too")
	}
}

func testQueue(t *testing.T, db *database) {
	s := newSidecar(t, db, oneSession, Config{QueueLimit: 3})
	held := s.acquire(db.Other)
	first, cancelled, last := s.ask(db.Other), s.ask(db.Other), s.ask(db.Other)
	if _, err := s.ask(db.Other).wait(); !errors.Is(err, shard.ErrOverloaded) {
		t.Errorf("a fourth waiter: %v", err)
	}
	s.do(func() {
		cancelled.cancel()
		s.pools.Release(held)
		if _, ok := s.pools.TryAcquire("s1", db.Other, held, nil); ok {
			t.Error("TryAcquire has passed the queue")
		}
	})
	c, err := first.wait()
	rig.Must(t, err)
	s.do(first.cancel)
	want := Stats{InUse: 1, Waiting: 1, Totals: Totals{Served: 2, Refused: 1, Opened: 1}}
	if got := s.stats(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	s.release(c)
	c, err = last.wait()
	rig.Must(t, err)

	waiting := s.ask(db.Other)
	s.do(s.pools.Close)
	if _, err := waiting.wait(); !errors.Is(err, errClosed) {
		t.Errorf("a waiter at Close: %v", err)
	}
	s.release(c)
	<-c.gone
	if cancelled.conn != nil || cancelled.err != nil {
		t.Errorf("a cancelled request got %p, %v", cancelled.conn, cancelled.err)
	}
}

func testDeadline(t *testing.T, db *database) {
	s := newSidecar(t, db, oneSession, Config{})
	_, err := s.ask(db.Other).wait()
	rig.Must(t, err)
	s.do(func() { s.pools.cfg.QueryWait = 50 * time.Millisecond })
	_, err = s.ask(db.Other).wait()
	if !errors.Is(err, shard.ErrOverloaded) || !strings.Contains(err.Error(), "query_wait (50ms)") {
		t.Errorf("got %v", err)
	}
}

func testRefusals(t *testing.T, db *database) {
	s := newSidecar(t, db, oneSession, Config{})
	_, err := s.ask("no such role").wait()
	if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "28000" || !strings.Contains(pg.Message, "s1") {
		t.Errorf("an unknown role: %v", err)
	}
	s.apply(db.DSN, oneSession-1)
	_, err = s.ask(db.Other).wait()
	if !errors.Is(err, shard.ErrOverloaded) || !strings.Contains(err.Error(), "raise it to at least 3") {
		t.Errorf("a small budget: %v", err)
	}
	s.apply(db.DSN+"&dbname=missing", twoSessions)
	_, err = s.ask(db.Other).wait()
	if _, ok := errors.AsType[*shard.DownError](err); !ok {
		t.Errorf("a shard that is down: %v", err)
	}
}

func testUsersTakeTurns(t *testing.T, db *database) {
	s := newSidecar(t, db, oneSession, Config{})
	idle := s.acquire(db.Owner)
	s.release(idle)
	c := s.acquire(db.Other)
	if c.user != db.Other || !idle.isGone() {
		t.Errorf("got a session of %s; the other user's is gone: %v", c.user, idle.isGone())
	}
	s.release(c)

	counters := []*int{s.keepBusy(db.Owner, 5), s.keepBusy(db.Other, 5)}
	for i := range 3 {
		before := s.read(counters[i%2])
		rig.Await(t, "the other user is served", func() bool { return s.read(counters[i%2]) > before })
	}
}

func testChangesOfTheShard(t *testing.T, db *database) {
	s := newSidecar(t, db, twoSessions, Config{})
	idle, held := s.acquire(db.Other), s.acquire(db.Other)
	s.release(idle)
	s.apply(db.DSN+"&connect_timeout=60", twoSessions)
	<-idle.gone
	fresh := s.acquire(db.Other)
	if held.isGone() {
		t.Error("another DSN of the same server has ended a session that is in use")
	}
	s.release(held)
	<-held.gone

	rig.Must(t, s.fleet.Apply(nil))
	<-fresh.gone
	_, err := s.ask(db.Other).wait()
	if _, ok := errors.AsType[*shard.DownError](err); !ok {
		t.Errorf("a shard that was removed: %v", err)
	}
	if got := s.stats(); got != (Stats{}) {
		t.Errorf("a shard that was removed has %+v", got)
	}
}

func testBusySidecar(t *testing.T, db *database) {
	const budget, clientSlots = 9, 6
	a, b := newSidecar(t, db, budget, Config{}), newSidecar(t, db, budget, Config{})
	has := func(s *sidecar, n int) bool { of := s.stats(); return of.InUse+of.Idle == n }
	a.keepBusy(db.Other, 20)
	rig.Await(t, "the busy sidecar has all client slots", func() bool { return has(a, clientSlots) })
	b.keepBusy(db.Other, 20)
	rig.Await(t, "each has half", func() bool { return has(a, clientSlots/2) && has(b, clientSlots/2) })
}

func testSidecarsTakeTurns(t *testing.T, db *database) {
	const sidecars, budget = 3, 4 // one client slot, and two for three pools
	var all []*sidecar
	for range sidecars {
		s := newSidecar(t, db, budget, Config{})
		s.fleet.SetSidecars(sidecars)
		s.keepBusy(db.Other, 3)
		all = append(all, s)
	}
	for _, s := range all {
		rig.Await(t, "each sidecar gets a turn", func() bool { return s.stats().Served > 0 })
	}
}

// Gossip does not tell of the second sidecar, and the clients never release their sessions.
func testLateSidecar(t *testing.T, db *database) {
	s := newSidecar(t, db, twoSessions, Config{})
	first, second := s.acquire(db.Other), s.acquire(db.Other)
	late := newSidecar(t, db, twoSessions, Config{})
	waiting := late.ask(db.Other)
	for _, each := range []*sidecar{late, s, late} {
		since := time.Now()
		rig.Await(t, "each sidecar gets its turn to poll", func() bool {
			_, asked := each.fleet.Confirmation("s1").View()
			return asked.After(since)
		})
	}
	if first.isGone() || second.isGone() {
		t.Error("a session was taken from its client")
	}
	// The first slot may go to the pool that has none: two sidecars leave this budget one slot for clients.
	s.release(first)
	rig.Await(t, "the released session gives its slot up", first.isGone)
	s.release(second)
	_, err := waiting.wait()
	rig.Must(t, err)
}
