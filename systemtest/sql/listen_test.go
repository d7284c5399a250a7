package sql

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// sharingListener returns a client that listens to {name} through a relay. A first listener keeps its session, the
// second one's becomes the relay, and the first gives its own back after its next statement.
func sharingListener(p *play) *actor {
	a, other := p.client(), p.client()
	a.query("listen {name}")
	other.query("listen other_{name}")
	a.query("select 1")
	return a
}

// Of each scenario's sessions, one is the relay's.
func TestListenersShareASession(t *testing.T) {
	const channels = "select * from pg_listening_channels() order by 1"
	likePostgres(t, []scenario{
		{name: "delivery", sessions: 2, run: func(p *play) {
			a, b := sharingListener(p), p.client()
			b.query(channels, "notify {name}, 'idle'")
			a.until("Notification")
			a.query(channels, "notify {name}, 'own'", readRow)
			a.execute("select pg_notify('{name}', 'own')", channels)
			a.query("listen second_{name}; notify second_{name}, 'new'; notify {name}, 'old'", channels)
			a.query("notify {name}, 'too late'; unlisten {name}", channels)
			b.query("notify {name}, 'unheard'", "notify second_{name}, 'heard'")
			a.until("Notification")
		}},
		{name: "transactions", sessions: 3, run: func(p *play) {
			a, b := sharingListener(p), p.client()
			a.query("begin", "unlisten *", "listen second_{name}", channels)
			b.query("notify {name}, 'waits'", "notify second_{name}, 'unheard'")
			a.query("select 1", "rollback", channels)
			a.query("begin", "listen kept_{name}", "savepoint s", "listen undone_{name}", "unlisten {name}",
				"rollback to s", visitRow, "commit", channels)
			a.query("listen failed_{name}; select 1 / 0", "begin isolation level repeatable read read only", readRow,
				channels, "commit")
			b.query("notify undone_{name}; notify failed_{name}; notify kept_{name}")
			a.until("Notification")
		}},
		{name: "lastval", sessions: 3, run: func(p *play) {
			first, a := p.client(), p.client()
			first.query("create table {name} (n serial)", "listen {name}")
			a.query("insert into {name} default values; listen {name}", "select lastval()")
		}},
		{name: "giving up", sessions: 2, run: func(p *play) {
			a, b := sharingListener(p), p.client()
			for _, giveUp := range []string{"unlisten *", "discard all", "do $$ begin unlisten *; end $$"} {
				a.query(giveUp)
				b.query("notify {name}, 'unheard'")
				a.query(channels, "listen {name}")
			}
		}},
		{name: "a function, other state, and settings", sessions: 3, run: func(p *play) {
			a, b := sharingListener(p), p.client()
			a.query(createFunction(`listen "Ä ""b"`), "select {name}()", channels, "select pg_advisory_lock({id})")
			b.query(`notify "Ä ""b", 'once'`)
			a.until("Notification")
			a.query("select pg_advisory_unlock_all()", "set client_encoding = latin1", channels)
			b.query(`notify "Ä ""b", 'é'`)
			a.until("Notification")
			a.query("reset client_encoding", channels)
		}},
	})
}

// hear returns a client's next notification.
func (c *client) hear() (*pgconn.Notification, error) {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit)
	defer cancel()
	return c.WaitForNotification(ctx)
}

// The steps share one cluster, with a budget far below the number of listeners.
func TestManyListeners(t *testing.T) {
	t.Parallel()
	c := start(t, plan{maxConnections: 16, config: "invalidation: off"})
	listeners := make([]*client, 100)
	for i := range listeners {
		listeners[i] = connect(t, c.endpoint())
	}
	each := func(do func(i int, l *client) error) {
		t.Helper()
		var all sync.WaitGroup
		for i, l := range listeners {
			all.Go(func() {
				if err := do(i, l); err != nil {
					t.Errorf("listener %d: %v", i, err)
				}
			})
		}
		if all.Wait(); t.Failed() {
			t.FailNow()
		}
	}
	each(func(i int, l *client) error {
		_, err := l.try(fmt.Sprintf("listen news; listen own_%d", i))
		return err
	})

	// Each notification arrives once and in order, while every tenth listener keeps changing between the relay and a
	// session, and another client works.
	count, sender := rig.Size(100, 600), connect(t, c.endpoint())
	var sending sync.WaitGroup
	sending.Go(func() {
		for n := range count {
			if _, err := sender.try(fmt.Sprintf("insert into notes values (%d); notify news, '%[1]d'", n)); err != nil {
				t.Error(err)
				return
			}
		}
	})
	defer sending.Wait()
	each(func(i int, l *client) error {
		for next, own := 0, 0; next < count || own > 0; {
			if i%10 == 0 && own == 0 {
				if _, err := l.try(fmt.Sprintf("notify own_%d", i)); err != nil {
					return err
				}
				own++
			}
			n, err := l.hear()
			switch {
			case err != nil:
				return err
			case (n.PID == l.PgConn().PID()) != (n.Channel != "news"):
				return fmt.Errorf("client %d got %+v", l.PgConn().PID(), n)
			case n.Channel != "news":
				own--
			case n.Payload != strconv.Itoa(next):
				return fmt.Errorf("got %s, want %d", n.Payload, next)
			default:
				next++
			}
		}
		return nil
	})
	sending.Wait()

	// A client that does not read is disconnected, and delays no other.
	slow, fast := listeners[1], listeners[2]
	slow.exec("listen bulk")
	fast.exec("listen bulk")
	const batches, size = 32, 128
	for range batches {
		sender.exec("select pg_notify('bulk', rpad(i::text, 7900)) from generate_series(1, $1::int) i", size)
		for range size {
			_, err := fast.hear()
			rig.Must(t, err)
		}
	}
	heard := 0
	for ; heard < batches*size; heard++ {
		if _, err := slow.hear(); err != nil {
			break
		}
	}
	if !slow.IsClosed() || heard == batches*size {
		t.Errorf("the slow client has heard %d notifications, and is still connected", heard)
	}

	// The loss of the session ends its listeners.
	listeners = listeners[2:]
	each(func(_ int, l *client) error {
		_, err := l.try("select 1") // so that the first listener is in the relay too
		return err
	})
	fast.exec("listen last")
	c.admin(0, `select pg_terminate_backend(pid) from pg_stat_activity where query like 'listen %'`)
	each(func(_ int, l *client) error {
		_, err := l.hear()
		return differ("after the loss", sqlState(err), "08006")
	})
	sender.want(strconv.Itoa(count), "select count(*) from notes")
}
