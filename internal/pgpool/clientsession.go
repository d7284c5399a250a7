package pgpool

import (
	"cmp"
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
)

// ClientSession is a new session for SQL clients. It has no setting but those of its start-up message, no prepared
// statement, and no lock but Slot and Owner. It belongs to the caller of Claimant.Open, which ends it by closing Conn.
type ClientSession struct {
	// Conn is idle, and nothing has been read ahead. It is a *tls.Conn, or the socket itself.
	Conn net.Conn
	// Parameters are what the server has reported by ParameterStatus.
	Parameters map[string]string
	PID        uint32
	// Slot is the key of the session's advisory lock of class LockSlot, which it must hold for life.
	Slot int
	// Owner is the key of its shared advisory lock of class LockOwner, which it should hold for life too.
	Owner int
	// Defaults is LoginCheck.Defaults as of its start.
	Defaults string
	// Server is compared with Grant.Server.
	Server string
	// HasPlainWrites says that the shard's schema had the functions for plain writes at its start.
	HasPlainWrites bool

	source     *Clients
	user       string
	inherited  *pgcatalog.Defaults // nil: it has its own server's
	addr       net.Addr            // of the server, or of a proxy
	proxied    bool
	process    string                    // on the server; behind a proxy it is not PID
	closedAt   atomic.Pointer[time.Time] // see NoteClosed
	generation uint64
	waited     bool           // for its slot
	retired    atomic.Bool    // it has lost its slot, or must leave it
	hijacked   *pgconn.PgConn // knows the address and the key for a cancel request
}

// Cancel asks the server to cancel the statement that the session is running. It returns nil when the server has closed
// the connection for that request, and so has signalled the session. Any goroutine.
func (s *ClientSession) Cancel(ctx context.Context) error {
	return cmp.Or(s.hijacked.CancelRequest(ctx), ctx.Err()) // pgconn returns nil if ctx ends its wait
}

// Ping returns nil if the session's server gives any answer on a new connection. It does so although it is too slow
// or too full for the Monitor. A proxy would answer by itself, so behind one the Monitor's verdict counts. Any
// goroutine.
func (s *ClientSession) Ping(ctx context.Context) error {
	if s.proxied {
		refusal := s.source.pool.Refusal()
		if IsLoginRefusal(refusal) {
			return nil
		}
		return refusal
	}
	return ping(ctx, s.addr)
}

// open implements Claimant.Open.
func (c *Clients) open(ctx context.Context, login Login, a attempt) (*ClientSession, error) {
	generation := c.generation.Load() // first, so that a change in between outdates the session
	d := c.dialer()
	conn, inherited, err := c.logIn(ctx, d, login)
	var s *ClientSession
	if err == nil {
		if s, err = c.admit(ctx, conn, login.User, a); err != nil {
			_ = conn.Close(ctx) // it has done nothing
		}
	}
	if err != nil {
		return nil, err
	}
	s.Server, s.source, s.generation = d.server, c, generation
	s.user, s.inherited = login.User, inherited
	return s, nil
}

// admit gives a new session its slot, returns its connect permit, and takes it away from pgx.
func (c *Clients) admit(ctx context.Context, conn *pgx.Conn, user string, a attempt) (*ClientSession, error) {
	p, l := c.pool, linkOf(conn.PgConn())
	ctx, cancel := context.WithTimeout(ctx, 2*p.cfg.SlotTimeout+slotWait)
	defer cancel()
	role := readRole(ctx, conn, NoSlotYet, user)
	waited, err := p.takeClientSlot(ctx, conn, a)
	if err != nil {
		return nil, err
	}
	if err := p.returnPermit(ctx, conn); err != nil {
		return nil, err
	}
	// Any simple query drops the unnamed statement.
	if err := cmp.Or(conn.Ping(ctx), conn.PgConn().SyncConn(ctx)); err != nil {
		return nil, err
	}
	raw, err := conn.PgConn().Hijack()
	if err != nil {
		return nil, err
	}
	s := &ClientSession{
		Conn: raw.Conn, Parameters: raw.ParameterStatuses, PID: raw.PID, Slot: l.slot,
		Owner: p.owner + l.slot, Defaults: role.defaultsOf(conn), addr: raw.Conn.RemoteAddr(), proxied: l.proxied,
		HasPlainWrites: l.hasPlainWrites, process: l.pid, waited: waited, hijacked: conn.PgConn(),
	}
	if gated, ok := s.Conn.(*gatedConn); ok {
		s.Conn = gated.Conn
	}
	return s, nil
}
