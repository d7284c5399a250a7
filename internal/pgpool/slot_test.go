package pgpool

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/internal/rig"
	"ringside/shard"
)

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
func (p *Pool) dialsBy(t *testing.T, dial pgconn.DialFunc) {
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

// Guards P6: the signal of a starving sidecar ends when that sidecar stalls. Otherwise the others would keep yielding
// sessions to it.
func TestTheSignalOfAStalledSidecarExpires(t *testing.T) {
	rig.Slow(t)
	t.Parallel()
	db := newDatabase(t)
	oneSlot := Config{Budget: 2}
	first, p := newPool(t, db.dsn, oneSlot), newPool(t, db.dsn, oneSlot)
	had, err := first.db.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"tcp_keepalives_idle": "15", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "3",
		"tcp_user_timeout": "30000", "idle_session_timeout": "0",
	} {
		var got string
		if err := had.QueryRow(t.Context(), "show "+name).Scan(&got); err != nil || got != want {
			t.Errorf("%s is %s, want %s, so that the slots of a machine that is gone are free soon (%v)", name, got, want, err)
		}
	}
	signals := func() bool {
		return db.count(`select count(*) from pg_locks where locktype = 'advisory' and granted and objid = 0
and classid = $1 and database = (select oid from pg_database where datname = current_database())`, LockSlot) == 1
	}
	still, done := make(chan struct{}), make(chan struct{})
	p.dialsBy(t, func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		return &stalled{conn, still, done}, err
	})
	refused := make(chan error, 1)
	go func() {
		for {
			_, err := p.db.Acquire(withSlotWait(t.Context()))
			select {
			case <-still:
				refused <- err
				return
			default: // its wait has ended before the test saw the signal
			}
		}
	}()
	rig.Await(t, "it signals", signals)
	close(still)
	rig.Await(t, "the signal has expired", func() bool { return !signals() })
	close(done)
	if err := <-refused; err == nil {
		t.Error("it has a session")
	}

	// A session that gets a slot keeps it, however long it is idle.
	third := newPool(t, db.dsn, oneSlot)
	got := make(chan *pgxpool.Conn, 1)
	go func() {
		for {
			c, err := third.db.Acquire(withSlotWait(t.Context()))
			if err == nil || !errors.Is(err, shard.ErrOverloaded) {
				got <- c
				return
			}
		}
	}()
	rig.Await(t, "another one signals", signals)
	had.Release()
	first.Reset()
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
