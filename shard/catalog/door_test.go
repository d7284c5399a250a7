package catalog

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P6: never more inside than there are tickets, whichever sidecar they are of, and everybody comes in.
func TestADoorLetsInAsManyAsItHasTickets(t *testing.T) {
	dsn := rig.Postgres(t).Database(t)
	for _, tickets := range []int{1, 3} {
		var inside, most, entered atomic.Int32
		var callers sync.WaitGroup
		for range 4 {
			c := open(t, dsn)
			for range 3 {
				callers.Go(func() {
					for range 3 {
						leave, err := c.Enter(t.Context(), "s1", tickets)
						if err != nil {
							t.Error(err)
							return
						}
						n := inside.Add(1)
						for seen := most.Load(); n > seen && !most.CompareAndSwap(seen, n); seen = most.Load() {
						}
						time.Sleep(2 * time.Millisecond)
						inside.Add(-1)
						entered.Add(1)
						leave()
					}
				})
			}
		}
		callers.Wait()
		if most.Load() > int32(tickets) || entered.Load() != 36 {
			t.Errorf("%d tickets: %d were inside at a time, %d entered", tickets, most.Load(), entered.Load())
		}
	}
}

// A sidecar that dies in the door does not hold it up, and a ticket that is not free is waited for no longer than the caller likes.
func TestADoorIsFreeWhenItsHolderIsGone(t *testing.T) {
	dsn := rig.Postgres(t).Database(t)
	dead, other := open(t, dsn), open(t, dsn)
	leave, err := dead.Enter(t.Context(), "s1", 1)
	if err != nil {
		t.Fatal(err)
	}
	elsewhere, err := other.Enter(t.Context(), "s2", 1) // another door
	if err != nil {
		t.Fatal(err)
	}
	elsewhere()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := other.Enter(ctx, "s1", 1); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	// The negative keys of the class are the slots of idle sessions, of which the other sidecar has one too.
	ended := sql(t, dsn, `select count(*) filter (where pg_terminate_backend(pid, 60000))::text from pg_locks
		where locktype = 'advisory' and classid = 1381171205 and objid::int > 0
		and database = (select oid from pg_database where datname = current_database())`)
	if ended != "1" {
		t.Fatalf("%s sessions held a permit", ended)
	}
	again, err := other.Enter(t.Context(), "s1", 1)
	if err != nil {
		t.Fatal(err)
	}
	leave() // of no consequence
	again()
	if leave, err = dead.Enter(t.Context(), "s1", 1); err != nil {
		t.Errorf("after its session was lost: %v", err)
	} else {
		leave()
	}
}

// The pool cannot know of a session that ends while a statement is on its way.
func TestAPermitIsAskedForAgainOnANewSession(t *testing.T) {
	for _, holds := range []bool{false, true} {
		var cut atomic.Bool
		_, dsn := rig.RelayDSN(t, rig.Postgres(t).Database(t), func() (toServer, toClient rig.Copier) {
			return rig.Observe(func(sent []byte) error {
				if bytes.Contains(sent, []byte(doorSQL)) && cut.Swap(false) {
					return io.ErrClosedPipe
				}
				return nil
			}), nil
		})
		c := open(t, dsn+"&sslmode=disable")
		if holds {
			leave, err := c.Enter(t.Context(), "s2", 1)
			rig.Must(t, err)
			defer leave()
		}
		cut.Store(true)
		leave, err := c.Enter(t.Context(), "s1", 1)
		if err != nil || cut.Load() {
			t.Fatalf("with another permit: %v; the session was lost: %v; %v", holds, !cut.Load(), err)
		}
		leave()
	}
}

// A sidecar that stands still in the door, or whose machine is gone without a word, does not keep it shut for longer than a ticket lives; one that has left it keeps its session.
func TestATicketIsNotHeldByWhoIsSilent(t *testing.T) {
	dsn := rig.Postgres(t).Database(t)
	silent, other := open(t, dsn), open(t, dsn)
	silent.doors.life = 100 * time.Millisecond
	leave, err := silent.Enter(t.Context(), "s1", 1)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	again, err := other.Enter(ctx, "s1", 1)
	if err != nil {
		t.Fatalf("the door stays shut: %v", err)
	}
	again()
	leave() // of no consequence
	silent.doors.life = time.Minute
	if leave, err = silent.Enter(ctx, "s1", 1); err != nil {
		t.Fatal(err)
	}
	leave()
	if got := sql(t, dsn, `select current_setting('idle_session_timeout')`); got != "0" {
		t.Fatalf("the server lets sessions be idle for %s", got)
	}
	c, err := silent.db.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Release()
	var idle string
	if err := c.QueryRow(ctx, `show idle_session_timeout`).Scan(&idle); err != nil || idle != "0" {
		t.Errorf("a session without tickets may be idle for %s, %v", idle, err)
	}
}

// Guards P6: a catalog that stands still holds up the sessions of shards once, not each time that it might be back; and its doors are guarded again when it is.
func TestASilentCatalogIsNotAskedForTicketsUntilItAnswers(t *testing.T) {
	t.Parallel()
	server := rig.OwnPostgres(t, nil)
	c, inside := open(t, server.DSN()), open(t, server.DSN())
	leave, err := inside.Enter(t.Context(), "s2", 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	resume := sync.OnceValue(server.Resume)
	defer resume()
	if _, err := c.Enter(t.Context(), "s1", 1); !errors.Is(err, errNoDoor) || !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the first time: %v", err)
	}
	leave()
	time.Sleep(doorShut)
	for who, asker := range map[string]*Catalog{"asked": c, "left": inside} {
		if _, err := asker.Enter(t.Context(), "s1", 1); !errors.Is(err, errNoDoor) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("who %s in vain has waited again: %v", who, err)
		}
	}
	if err := resume(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, func() error {
		leave, err := c.Enter(t.Context(), "s1", 1)
		if err == nil {
			leave()
		}
		return err
	})
}

func TestTicketsOfDoors(t *testing.T) {
	seen := map[int32]string{}
	for _, door := range []string{"s1", "s2", "s3", ""} {
		keys := ticketsOf(door, maxDoor)
		if len(keys) != maxDoor || !slices.Equal(ticketsOf(door, 2), keys[:2]) || len(ticketsOf(door, 99)) != maxDoor || len(ticketsOf(door, 0)) != 1 {
			t.Errorf("%q: %v", door, keys)
		}
		for _, k := range keys {
			if k <= 0 || seen[k] != "" {
				t.Errorf("ticket %d of %q is %q's", k, door, seen[k])
			}
			seen[k] = door + "!"
		}
	}
}
