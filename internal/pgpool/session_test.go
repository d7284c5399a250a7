package pgpool

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/shard"
)

func acquire(t *testing.T, p *Pool) *Session {
	t.Helper()
	s, err := p.Acquire(t.Context(), Request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Release)
	return s
}

func exec(t *testing.T, s *Session, sql string) {
	t.Helper()
	if _, err := s.Conn().Exec(t.Context(), sql); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// Guards P6: a session stays its holder's across a transaction, after the context that acquired it has ended. Meanwhile
// neither its own pool nor another sidecar's gets past the budget.
func TestASessionIsHeldAcrossATransaction(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	db.exec(`create table visits (n int)`)
	p, other := newPool(t, db.dsn, Config{Budget: 2}), newPool(t, db.dsn, Config{Budget: 2}) // one slot

	ctx, cancel := context.WithCancel(t.Context())
	held, err := p.Acquire(ctx, Request)
	cancel()
	if err != nil {
		t.Fatal(err)
	}
	defer held.Release()
	pid := held.Conn().PgConn().PID()
	exec(t, held, `begin`)
	exec(t, held, `insert into visits values (1)`)

	next := make(chan uint32, 1)
	go func() {
		defer close(next)
		s, err := p.Acquire(t.Context(), Request)
		if err != nil {
			t.Error(err)
			return
		}
		defer s.Release()
		next <- s.Conn().PgConn().PID()
	}()
	rig.Await(t, "the next caller waits", func() bool { return p.Stats(time.Now()).Waiting == 1 })
	if s, err := other.Acquire(t.Context(), Background); !errors.Is(err, shard.ErrOverloaded) {
		t.Errorf("another sidecar: %v", err)
		if err == nil {
			s.Release()
		}
	}
	if s := other.Stats(time.Now()); s.NoSlot != 1 || s.InUse != 0 {
		t.Errorf("another sidecar: %+v", s)
	}
	rig.Await(t, "the session without a slot has ended", func() bool { return db.sessions() == 1 })
	if slots, rows := db.slotsTaken(), db.count(`select count(*) from visits`); slots != 1 || rows != 0 {
		t.Errorf("before the commit: %d slots taken, %d rows", slots, rows)
	}

	exec(t, held, `commit`)
	held.Release()
	held.Release() // must not return a second permit
	if got := <-next; got != pid {
		t.Errorf("the next caller has session %d, want %d", got, pid)
	}
	if rows := db.count(`select count(*) from visits`); rows != 1 {
		t.Errorf("after the commit: %d rows", rows)
	}
	rig.Await(t, "the session is idle", func() bool {
		s := p.Stats(time.Now())
		return s.InUse == 0 && s.Idle == 1 && s.Served == 2
	})
}

func TestASessionReleasedInATransactionIsNotUsedAgain(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	db.exec(`create table visits (n int)`)
	p := newPool(t, db.dsn, Config{})
	first := acquire(t, p)
	pid := first.Conn().PgConn().PID()
	exec(t, first, `begin; insert into visits values (1)`)
	first.Release()
	if acquire(t, p).Conn().PgConn().PID() == pid {
		t.Error("the next caller has the same session")
	}
	rig.Await(t, "its slot is free", func() bool { return db.slotsTaken() == 1 })
	if rows := db.count(`select count(*) from visits`); rows != 0 {
		t.Errorf("%d rows", rows)
	}
}

func TestAPermitIsSpentOnce(t *testing.T) {
	t.Parallel()
	p := newPool(t, newDatabase(t).dsn, Config{})
	want := func(when string, inUse, open int) {
		t.Helper()
		if s := p.Stats(time.Now()); s.InUse != inUse || s.Open != open {
			t.Errorf("%s: %d permits in use and %d sessions, want %d and %d", when, s.InUse, s.Open, inUse, open)
		}
	}
	permit, err := p.Admit(t.Context(), Request)
	if err != nil {
		t.Fatal(err)
	}
	want("admitted", 1, 0)
	permit.Release()
	permit.Release()
	if _, err := permit.Acquire(t.Context(), plenty); !errors.Is(err, errPermitSpent) {
		t.Errorf("Acquire after Release: %v", err)
	}
	want("released", 0, 0)

	if permit, err = p.Admit(t.Context(), Request); err != nil {
		t.Fatal(err)
	}
	s, err := permit.Acquire(t.Context(), plenty)
	if err != nil {
		t.Fatal(err)
	}
	permit.Release()
	want("exchanged for a session", 1, 1)
	s.Release()
	want("session released", 0, 1)
}

func TestASessionThatFailsVerificationTakesNoSlot(t *testing.T) {
	t.Parallel()
	db, foreign := newDatabase(t), errors.New("another cluster's")
	taken := make(chan int, 1)
	p := newPool(t, db.dsn, Config{Verify: func(context.Context, *pgx.Conn) error {
		taken <- db.slotsTaken()
		return foreign
	}})
	_, err := p.Acquire(t.Context(), Request)
	if open, ok := errors.AsType[*OpenError](err); !ok || open.Err != foreign {
		t.Fatalf("got %v", err)
	}
	if n, s := <-taken, p.Stats(time.Now()); n != 0 || s.InUse != 0 {
		t.Errorf("%d slots taken, %+v", n, s)
	}
}

// A client's COMMIT can wait for Control work, whose context has no deadline.
func TestControlGivesUp(t *testing.T) {
	for name, occupied := range map[string]bool{"every connect permit is refused": false, "no permit is free": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPool(t, "postgres://127.0.0.1:1/app?sslmode=disable", Config{
					Budget: 2, QueueWait: time.Second,
					Semaphore: func(ctx context.Context, _ string, _ int) (func(), bool) {
						<-ctx.Done()
						return nil, false
					},
				})
				if occupied {
					permit, err := p.Admit(t.Context(), Control)
					if err != nil {
						t.Fatal(err)
					}
					defer permit.Release()
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				began := time.Now()
				_, err := p.Acquire(ctx, Control)
				late := time.Since(began) - controlWait
				if !errors.Is(err, shard.ErrOverloaded) || late < 0 || late > connectPermitWait {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
				if s := p.Stats(time.Now()); s.Waiting != 0 || s.ShedLate != 0 {
					t.Errorf("it still waits, or counts as a client's request: %+v", s)
				}
			})
		})
	}
}
