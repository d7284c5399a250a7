package pgpool

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/dial"
	"ringside/internal/wait"
)

const (
	// probeEvery is how often a probedConn checks whether it waits in vain, and the timeout of one probe.
	probeEvery = time.Second
	// lastProbeTimeout is that of the probe that decides.
	lastProbeTimeout = 4500 * time.Millisecond
)

var errSilent = errors.New("the server answers neither this session nor a new connection")

// ping returns nil if the server answers the question whether it has TLS, which needs no password, slot or lock.
func ping(ctx context.Context, addr net.Addr) error {
	return askAnew(ctx, addr, func(conn net.Conn) error {
		request, _ := new(pgproto3.SSLRequest).Encode(nil) // it has no fields
		_, err := conn.Write(request)
		return err
	})
}

// Silent reports whether a probe has failed with err because the server accepts connections and does not answer them.
// The logins that wait for it hold all connect permits, so the probe alone would take the server for a busy one.
func (m *Monitor) Silent(ctx context.Context, err error) bool {
	addr := m.pool.lastAddr.Load()
	if addr == nil || !errors.Is(err, ErrNoConnectPermit) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lastProbeTimeout)
	defer cancel()
	return os.IsTimeout(ping(ctx, *addr))
}

// pingQuietly returns io.EOF if the server closes a connection that has sent nothing. Unlike ping it leaves no
// complaint in the log of a server with TLS, but a proxy may not pass it on.
func pingQuietly(ctx context.Context, addr net.Addr) error {
	return askAnew(ctx, addr, func(conn net.Conn) error {
		return conn.(interface{ CloseWrite() error }).CloseWrite() // both TCP and Unix sockets have it
	})
}

// askAnew opens a connection, calls ask, and reads one byte.
func askAnew(ctx context.Context, addr net.Addr, ask func(net.Conn) error) error {
	conn, err := dial.Context(ctx, addr.Network(), addr.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	if err = ask(conn); err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	return err
}

// probedConn implements Options.GiveUpOnSilence. While a read or a write makes no progress, it probes the server.
type probedConn struct {
	net.Conn
	ctx      context.Context // ends with the connection
	cancel   context.CancelCauseFunc
	waiting  atomic.Int32 // reads and writes under way
	advanced atomic.Bool  // one has ended since the last check
}

func dialProbed(open pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := open(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		c := &probedConn{Conn: conn}
		c.ctx, c.cancel = context.WithCancelCause(context.Background())
		time.AfterFunc(probeEvery, c.check)
		return c, nil
	}
}

func (c *probedConn) check() {
	if c.ctx.Err() != nil {
		return
	}
	stuck := !c.advanced.Swap(false) && c.waiting.Load() > 0
	if stuck && c.unanswered(pingQuietly, probeEvery) && c.unanswered(ping, lastProbeTimeout) {
		c.cancel(errSilent)
		_ = c.Conn.Close() // it is given up in any case
		return
	}
	time.AfterFunc(probeEvery, c.check)
}

// unanswered reports whether neither a probe nor the connection has got an answer within timeout. A refusal is an
// answer. A probe does not count if it ends much too late, or if this process was paused for most of it.
func (c *probedConn) unanswered(probe func(context.Context, net.Addr) error, timeout time.Duration) bool {
	began := time.Now()
	ctx, cancel := context.WithDeadline(c.ctx, began.Add(timeout))
	defer cancel()
	stalls := wait.StartStallMeter(began)
	err := probe(ctx, c.RemoteAddr())
	silent := os.IsTimeout(err) || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
	if silent {
		<-ctx.Done()
	}
	stalled := stalls.Stop()
	timing := wait.Probe{Due: began, Began: began, Ended: time.Now(), Timeout: timeout + probeEvery, Stalled: stalled}
	return silent && !c.advanced.Load() && timing.Punctual()
}

func (c *probedConn) Read(p []byte) (int, error) {
	c.waiting.Add(1)
	return c.ended(c.Conn.Read(p))
}

func (c *probedConn) Write(p []byte) (int, error) {
	c.waiting.Add(1)
	return c.ended(c.Conn.Write(p))
}

func (c *probedConn) ended(n int, err error) (int, error) {
	c.advanced.Store(true)
	c.waiting.Add(-1)
	if err != nil && errors.Is(context.Cause(c.ctx), errSilent) {
		err = &net.OpError{Op: "wait for", Net: c.RemoteAddr().Network(), Addr: c.RemoteAddr(), Err: errSilent}
	}
	return n, err
}

func (c *probedConn) Close() error {
	c.cancel(nil)
	return c.Conn.Close()
}
