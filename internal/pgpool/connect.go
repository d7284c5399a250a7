package pgpool

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/wait"
)

// ConnectSemaphore admits at most width callers of the whole cluster at a time to connect to the named server. It keeps
// sessions that have no slot yet within the budget. ok is false if ctx ended first. Otherwise the caller must call
// release, unless it is nil: the semaphore is unavailable then and admits every pool that has not been refused lately,
// so the server may briefly see more sessions than the budget.
type ConnectSemaphore func(ctx context.Context, name string, width int) (release func(), ok bool)

const (
	// connectPermitWait bounds the wait for the connect semaphore.
	connectPermitWait = time.Second
	// drainTimeout bounds the wait for the server to end a session that got no slot. If the attempt was abandoned
	// before the server had answered, the session may even be yet to start.
	drainTimeout = 3 * time.Second
	// maxSilentAddrs bounds silentAddrs, since a host name may keep resolving to new addresses.
	maxSilentAddrs = 64
	// startedKey is where a connection notes when the attempt to open it began.
	startedKey = "ringside.started"
)

// errNoCancel keeps pgx from opening a connection to cancel the statement of a session that it abandons. The server
// ends that statement by its own timeout. It would have to start a process for each such connection: dozens when it
// recovers from a stall, just when it has the least time. Behind a pooler a probe has no timeout, so pgx may cancel.
var errNoCancel = errors.New("the server ends the statement by itself")

// beforeConnect implements pgxpool.Config.BeforeConnect. cc belongs to one connection.
func (p *Pool) beforeConnect(_ context.Context, cc *pgx.ConnConfig) error {
	if renewed := p.renewed.Load(); renewed != nil {
		*cc = *renewed.Copy()
	}
	started := time.Now()
	var connected atomic.Bool // afterwards, pgx dials only to cancel a statement
	translateIfShared(cc)
	finish := cc.AfterConnect
	cc.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		connected.Store(true)
		conn.CustomData()[startedKey] = started
		return finish(ctx, conn)
	}
	extendConnectTimeout(cc, p.cfg.Patience)
	dial := cc.DialFunc
	cc.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		switch {
		case connected.Load() && !p.slots.behindPooler.Load():
			return nil, errNoCancel
		case connected.Load(), p.cfg.Semaphore == nil, p.slots.behindPooler.Load():
			return dial(ctx, network, addr)
		}
		return p.dialWithPermit(ctx, dial, network, addr)
	}
	return nil
}

// dialWithPermit returns a gatedConn.
func (p *Pool) dialWithPermit(ctx context.Context, dial pgconn.DialFunc, network, addr string) (net.Conn, error) {
	// Monitor.Silent needs an address also in a sidecar that has started while the server was silent.
	p.lastAddr.CompareAndSwap(nil, new(net.Addr(dialedAddr{network, addr})))
	if p.silent.has(addr) {
		return p.dialThenPermit(ctx, dial, network, addr)
	}
	return p.permitThenDial(ctx, dial, network, addr)
}

// dialedAddr is an address as pgx passes it to its DialFunc.
type dialedAddr struct{ network, addr string }

func (a dialedAddr) Network() string { return a.network }
func (a dialedAddr) String() string  { return a.addr }

// permitThenDial is the usual order. The server starts a process for every connection, even for one that sends nothing,
// so many connections waiting for a permit would leave it no time for those that have one.
func (p *Pool) permitThenDial(ctx context.Context, dial pgconn.DialFunc, network, addr string) (net.Conn, error) {
	release, err := p.connectPermit(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := dial(ctx, network, addr)
	if err != nil {
		p.silent.set(addr, IsTimeout(err))
		if release != nil {
			release()
		}
		return nil, err
	}
	return &gatedConn{Conn: conn, closing: &p.closing, release: release}, nil
}

// dialThenPermit is the order after a dial timeout, so that waiting for a dead address does not occupy a permit.
func (p *Pool) dialThenPermit(ctx context.Context, dial pgconn.DialFunc, network, addr string) (net.Conn, error) {
	conn, err := dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	p.silent.set(addr, false)
	release, err := p.connectPermit(ctx)
	if err != nil {
		_ = conn.Close() // nothing has been sent
		return nil, err
	}
	return &gatedConn{Conn: conn, closing: &p.closing, release: release}, nil
}

// connectPermit waits for the connect semaphore. release is nil while the semaphore is unavailable, and the pool's own
// backoff stands in for it.
func (p *Pool) connectPermit(ctx context.Context) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, connectPermitWait)
	defer cancel()
	release, ok := p.cfg.Semaphore(ctx, p.cfg.Name, ConnectPermits(p.Budget()))
	if !ok {
		p.backoff.refused(time.Now(), rand.Float64())
		return nil, ErrNoConnectPermit
	}
	if release == nil && wait.Sleep(ctx, p.backoff.left(time.Now())) != nil {
		return nil, ErrNoConnectPermit
	}
	return release, nil
}

// afterConnect implements pgxpool.Config.AfterConnect. After an error, pgxpool closes the connection.
func (p *Pool) afterConnect(ctx context.Context, conn *pgx.Conn) error {
	if p.cfg.Verify != nil {
		if err := p.cfg.Verify(ctx, conn); err != nil {
			return err
		}
	}
	l := linkOf(conn.PgConn())
	p.lastAddr.Store(new(conn.PgConn().Conn().RemoteAddr()))
	p.setPooled(l.shared)
	if !l.shared { // the pooler's other clients would inherit the lock
		if err := p.takeSlot(ctx, conn); err != nil {
			return err
		}
	}
	if err := p.returnPermit(ctx, conn); err != nil {
		return err
	}
	if started, ok := conn.PgConn().CustomData()[startedKey].(time.Time); ok {
		p.admission.opened(time.Since(started))
	}
	return nil
}

// returnPermit returns the connect permit of a session that has got its slot, if it has a permit.
func (p *Pool) returnPermit(ctx context.Context, conn *pgx.Conn) error {
	gated, ok := underTLS(conn.PgConn().Conn()).(*gatedConn)
	if !ok {
		return nil
	}
	if !linkOf(conn.PgConn()).proxied { // a proxy decides by itself when the server's processes end
		if err := p.awaitListed(ctx, conn); err != nil {
			return err
		}
	}
	gated.releasePermit()
	return nil
}

// gatedConn is a connection that holds a connect permit until its session has a slot or the server has ended it.
type gatedConn struct {
	net.Conn
	closing  *closing
	release  func() // may be nil
	released atomic.Bool
	closed   atomic.Bool
}

// admittedWithoutPermit reports whether conn was opened while the connect semaphore was unavailable.
func admittedWithoutPermit(conn *pgx.Conn) bool {
	gated, ok := underTLS(conn.PgConn().Conn()).(*gatedConn)
	return ok && gated.release == nil
}

func (c *gatedConn) releasePermit() {
	if !c.released.Swap(true) && c.release != nil {
		c.release()
	}
}

// Close does not block. If the connection still holds its permit, a goroutine releases that after drain. pgx may call
// Close more than once.
func (c *gatedConn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	if c.released.Swap(true) || c.release == nil {
		return c.Conn.Close()
	}
	c.closing.begin()
	go func() {
		defer c.closing.end()
		c.drain()
		_ = c.Conn.Close() // it is thrown away in any case
		c.release()
	}()
	return nil
}

// drain closes the sending half and waits up to drainTimeout for the server to close its own.
func (c *gatedConn) drain() {
	// A timer rather than a deadline, which pgx might overwrite.
	timer := time.AfterFunc(drainTimeout, func() { _ = c.Conn.Close() })
	defer timer.Stop()
	if half, ok := c.Conn.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		return
	}
	_ = c.SetDeadline(time.Time{}) // a deadline left by pgx would end the wait early
	_, _ = io.Copy(io.Discard, c.Conn)
}

// silentAddrs is the set of addresses whose last dial timed out. It is kept per address because one host of a DSN may
// be gone for long while another one answers.
type silentAddrs struct {
	mu    sync.Mutex
	addrs map[string]bool
}

func (s *silentAddrs) has(addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addrs[addr]
}

func (s *silentAddrs) set(addr string, silent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !silent:
		delete(s.addrs, addr)
	case s.addrs == nil || len(s.addrs) >= maxSilentAddrs:
		s.addrs = map[string]bool{addr: true}
	default:
		s.addrs[addr] = true
	}
}
