package pgpool

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

// Guards P6: a caller that waits for a connect permit has no connection, which would cost the server a process. Only
// after a dial timeout does it dial first, and then without a permit.
func TestThePermitComesBeforeTheDial(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	came := make(chan net.Conn, 10)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				close(came)
				return
			}
			came <- conn
		}
	}()
	var asked atomic.Int64
	busy := func(context.Context, string, int) (func(), bool) {
		asked.Add(1)
		return nil, false
	}
	p := newPool(t, "postgres://ringside@"+l.Addr().String()+"/app?sslmode=disable", Config{Budget: 4, Semaphore: busy})
	if _, err := p.db.Acquire(t.Context()); !IsNoSlot(err) || asked.Load() != 1 {
		t.Errorf("%v, and the semaphore was asked %d times", err, asked.Load())
	}
	p.silent.set(l.Addr().String(), true)
	if _, err := p.db.Acquire(t.Context()); !IsNoSlot(err) || asked.Load() != 2 {
		t.Errorf("%v, and the semaphore was asked %d times", err, asked.Load())
	}
	if p.silent.has(l.Addr().String()) {
		t.Error("a server that takes connections counts as silent")
	}
	select { // what the listener has not accepted yet goes with it
	case conn := <-came:
		_ = conn.Close()
	case <-time.After(plenty):
		t.Fatal("no connection was made")
	}
	_ = l.Close() // ends the goroutine
	n := 1
	for conn := range came {
		_ = conn.Close()
		n++
	}
	if n != 1 {
		t.Errorf("%d connections were made, want 1", n)
	}
}

// Guards P6: a dead host of a DSN occupies no connect permit, even though another host keeps answering.
func TestADeadHostAmongOthersHoldsNoPermit(t *testing.T) {
	t.Parallel()
	var inside atomic.Int64
	counting := func(context.Context, string, int) (func(), bool) {
		inside.Add(1)
		return func() { inside.Add(-1) }, true
	}
	p := newPool(t, "postgres://ringside@127.0.0.1:1/app", Config{Budget: 4, Semaphore: counting})
	const dead, alive = "127.0.0.2:5432", "127.0.0.3:5432" // only names: the dialer below is a fake
	var held []int64                                       // permits, while the dead one was dialled
	session := func() {
		cc := p.db.Config().ConnConfig
		cc.ConnectTimeout = time.Millisecond
		cc.DialFunc = func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr == dead {
				<-ctx.Done()
				held = append(held, inside.Load())
				return nil, ctx.Err()
			}
			if inside.Load() != 1 {
				t.Errorf("%d permits are held for a server that answers", inside.Load())
			}
			conn, other := net.Pipe()
			_ = other.Close()
			return conn, nil
		}
		if err := p.beforeConnect(t.Context(), cc); err != nil {
			t.Fatal(err)
		}
		if _, err := cc.DialFunc(t.Context(), "tcp", dead); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the dead one: %v", err)
		}
		conn, err := cc.DialFunc(t.Context(), "tcp", alive)
		if err != nil {
			t.Fatal(err)
		}
		conn.(*gatedConn).releasePermit()
		_ = conn.Close()
	}
	for range 3 {
		session()
	}
	if len(held) != 3 || held[0] != 1 || held[1] != 0 || held[2] != 0 {
		t.Errorf("permits held for the dead one: %v", held)
	}
}
