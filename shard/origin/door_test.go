package origin

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/shard"
)

// Guards P6: who waits for the door has no connection to the server meanwhile, which would have a process for it. Only who was not answered the last time
// dials first, and then holds no place in the door.
func TestNobodyDialsBeforeTheDoor(t *testing.T) {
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
	f := New(Config{ConnectTimeout: 10 * time.Second}, nil, nil)
	defer f.Close()
	f.GuardDoors(func(context.Context, string, int) (func(), bool) {
		asked.Add(1)
		return nil, false
	})
	if err := f.Apply([]ShardConfig{{Name: "s1", DSN: "postgres://ringside@" + l.Addr().String() + "/app?sslmode=disable", MaxConnections: 4}}); err != nil {
		t.Fatal(err)
	}
	p, err := f.pool("s1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.db.Acquire(t.Context()); !isNoSeat(err) || asked.Load() != 1 {
		t.Errorf("%v, and the door was asked %d times", err, asked.Load())
	}
	p.seats.note(l.Addr().String(), true)
	if _, err := p.db.Acquire(t.Context()); !isNoSeat(err) || asked.Load() != 2 {
		t.Errorf("%v, and the door was asked %d times", err, asked.Load())
	}
	if p.seats.isSilent(l.Addr().String()) {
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

// Guards P6: of the hosts of a dsn one that is gone keeps nobody from the door, although another one answers all the time.
func TestADeadHostAmongOthersHoldsNoDoor(t *testing.T) {
	t.Parallel()
	f := New(Config{}, nil, nil)
	defer f.Close()
	var inside atomic.Int64
	f.GuardDoors(func(context.Context, string, int) (func(), bool) {
		inside.Add(1)
		return func() { inside.Add(-1) }, true
	})
	if err := f.Apply([]ShardConfig{{Name: "s1", DSN: "postgres://ringside@127.0.0.1:1/app", MaxConnections: 4}}); err != nil {
		t.Fatal(err)
	}
	p, err := f.pool("s1")
	if err != nil {
		t.Fatal(err)
	}
	const dead, alive = "192.0.2.1:5432", "192.0.2.2:5432"
	var held []int64 // tickets, while the dead one was dialled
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
				t.Errorf("%d tickets are held for a server that answers", inside.Load())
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
		conn.(*entrance).pass()
		_ = conn.Close()
	}
	for range 3 {
		session()
	}
	if len(held) != 3 || held[0] != 1 || held[1] != 0 || held[2] != 0 {
		t.Errorf("tickets held for the dead one: %v", held)
	}
}

// stalled is a connection whose side says nothing any more once it stands still, and closes nothing.
type stalled struct {
	net.Conn
	still, done chan struct{}
}

func (s *stalled) Write(b []byte) (int, error) {
	select {
	case <-s.still:
		<-s.done
	default:
	}
	return s.Conn.Write(b)
}

// dialsBy has the pool's sessions opened by dial.
func (p *pool) dialsBy(t *testing.T, dial pgconn.DialFunc) {
	t.Helper()
	conf := p.db.Config()
	conf.ConnConfig.DialFunc = dial
	db, err := pgxpool.NewWithConfig(context.Background(), conf)
	if err != nil {
		t.Fatal(err)
	}
	p.db.Close()
	p.db = db
}

// Guards P6: who stands in the door without any session, and stands still there, is not given way to for ever: the others would give up session after session for nobody.
func TestWhoStandsStillInTheDoorIsForgotten(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	one := ShardConfig{Name: "s1", DSN: f.dsn, MaxConnections: 2} // one seat
	first, second := newFleet(t, Config{}, one), newFleet(t, Config{}, one)
	had, err := first.pools["s1"].db.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"tcp_keepalives_idle": "15", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "3", "tcp_user_timeout": "30000", "idle_session_timeout": "0"} {
		var got string
		if err := had.QueryRow(t.Context(), "show "+name).Scan(&got); err != nil || got != want {
			t.Errorf("%s is %s, want %s, so that the seats of a machine that is gone are free soon (%v)", name, got, want, err)
		}
	}
	stands := func() bool {
		return f.text(`select count(*)::text from pg_locks where locktype = 'advisory' and granted and objid = 0
and classid = $1 and database = (select oid from pg_database where datname = current_database())`, LockSeat) == "1"
	}
	p, still, done := second.pools["s1"], make(chan struct{}), make(chan struct{})
	p.dialsBy(t, func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &stalled{conn, still, done}, err
	})
	refused := make(chan error, 1)
	go func() {
		for {
			_, err := p.db.Acquire(patiently(t.Context()))
			select {
			case <-still:
				refused <- err
				return
			default: // it has stood there for its time, and nobody looked
			}
		}
	}()
	eventually(t, "it stands in the door", stands)
	close(still)
	eventually(t, "it is forgotten", func() bool { return !stands() })
	close(done)
	if err := <-refused; err == nil {
		t.Error("it has a session")
	}

	// Who gets a seat keeps it, however idle.
	third := newFleet(t, Config{}, one).pools["s1"]
	got := make(chan *pgxpool.Conn, 1)
	go func() {
		for {
			c, err := third.db.Acquire(patiently(t.Context()))
			if err == nil || !errors.Is(err, shard.ErrOverloaded) {
				got <- c
				return
			}
		}
	}()
	eventually(t, "another one stands in the door", stands)
	had.Release()
	first.pools["s1"].db.Reset()
	c := <-got
	if c == nil {
		t.Fatal("it has no session")
	}
	defer c.Release()
	var idle string
	if err := c.QueryRow(t.Context(), "show idle_session_timeout").Scan(&idle); err != nil || idle != "0" {
		t.Errorf("it may be idle for %s (%v)", idle, err)
	}
}

// A name server that does not answer is as good as none: the shard cannot be reached, which is no overload.
func TestANameServerThatIsSilent(t *testing.T) {
	usual := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	f := New(Config{ConnectTimeout: 50 * time.Millisecond}, nil, nil)
	err := f.Apply([]ShardConfig{{Name: "s1", DSN: "postgres://ringside@nowhere.example/app", MaxConnections: 4}})
	net.DefaultResolver = usual // the pool has it
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- f.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	eventually(t, "the shard is down", func() bool {
		_, down := errors.AsType[*shard.DownError](f.Down("s1"))
		return down
	})
}
