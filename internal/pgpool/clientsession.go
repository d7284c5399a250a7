package pgpool

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ClientApplicationName is the application_name of a client session whose client has set none.
const ClientApplicationName = "ringside sql"

// clientHelloSQL shows whether a client session is fit for use, and gives ClientSession.HasPlainWrites. That needs no
// right on the schema.
const clientHelloSQL = NoSlotYet + ` select ` + serverSQL + `, pg_catalog.current_setting('ringside.endpoint', true),
exists (select from pg_catalog.pg_proc p where p.proname operator(pg_catalog.=) 'is_plain_once'
	and p.pronamespace operator(pg_catalog.=) pg_catalog.to_regnamespace('ringside'))`

var errOtherServer = errors.New("this is not the database that has answered as the shard: " +
	"if the shard has a direct_dsn, it must lead to the same database as its dsn")

// Login is the role of a client session.
type Login struct {
	User, Password string
	// IdleInTransactionTimeout is the server's idle_in_transaction_session_timeout. Zero leaves the role's default.
	IdleInTransactionTimeout time.Duration
}

// parameters returns the start-up parameters. RESET ALL and DISCARD ALL return to them, which they would not do to
// values that were set later. Unlike a pool's session, this one has no tcp_user_timeout: that would end it when its
// client reads a large result slowly. stranded.go and deadpath.go end the sessions whose connections have died.
func (l Login) parameters() map[string]string {
	params := map[string]string{"application_name": ClientApplicationName, "ringside.endpoint": "on"}
	maps.Copy(params, keepalives)
	if l.IdleInTransactionTimeout > 0 {
		params["idle_in_transaction_session_timeout"] = milliseconds(l.IdleInTransactionTimeout)
	}
	return params
}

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
	addr       net.Addr // of the server, or of a proxy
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
	c.mu.Lock()
	dsn, server, generation := c.dsn, c.server, c.generation.Load()
	c.mu.Unlock()
	cc, err := c.configure(dsn, login, server)
	if err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, cc)
	if poolerSays(err, "unsupported startup parameter") {
		err = ErrPooler
	}
	var s *ClientSession
	if err == nil {
		if s, err = c.admit(ctx, conn, login.User, a); err != nil {
			_ = conn.Close(ctx) // it has done nothing
		}
	}
	if err != nil {
		return nil, err
	}
	s.Server, s.source, s.generation = server, c, generation
	return s, nil
}

// configure keeps of the DSN only the way to the database.
func (c *Clients) configure(dsn string, login Login, server string) (*pgx.ConnConfig, error) {
	p := c.pool
	conf, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	cc := conf.ConnConfig
	Options{ConnectTimeout: c.connectTimeout, BoundLookup: true}.applyDialing(cc)
	cc.Database = cmp.Or(cc.Database, cc.User)
	cc.User, cc.Password, cc.RuntimeParams = login.User, login.Password, login.parameters()
	cc.DefaultQueryExecMode = pgx.QueryExecModeExec
	extendConnectTimeout(cc, p.cfg.Patience)

	cc.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error { return checkClient(ctx, conn, server) }
	sharing := sharingProbe{second: cc.Config.Copy()}
	var connected atomic.Bool // afterwards, pgx dials only to cancel a statement
	cc.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		connected.Store(true)
		if !linkOf(conn).proxied {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
		defer cancel()
		found, err := sharing.of(ctx, conn)
		if found == sharedSession {
			return ErrPooler
		}
		return err
	}
	if dial := cc.DialFunc; p.cfg.Semaphore != nil {
		cc.ConnectTimeout += connectPermitWait // pgx counts that wait as part of connecting
		cc.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if connected.Load() {
				return dial(ctx, network, addr)
			}
			return p.dialWithPermit(ctx, dial, network, addr)
		}
	}
	return cc, nil
}

// checkClient implements pgconn.Config.ValidateConnect. A client's role need not be allowed to read which shard of
// which cluster the database is. The probes check that, and that it is a primary, so it is enough that this is their
// database.
func checkClient(ctx context.Context, conn *pgconn.PgConn, server string) error {
	said, err := sayHello(ctx, conn)
	if err != nil {
		return err
	}
	result := conn.ExecParams(ctx, clientHelloSQL, nil, nil, nil, nil).Read()
	switch {
	case result.Err != nil:
		return result.Err
	case said.standby:
		return pgconn.ErrReadOnlyConnection
	case len(result.Rows) != 1 || string(result.Rows[0][0]) != server:
		return errOtherServer
	case string(result.Rows[0][1]) != "on":
		return ErrPooler // it has dropped the start-up parameters
	}
	proxied := said.pid != strconv.FormatUint(uint64(conn.PID()), 10)
	conn.CustomData()[linkKey] = &link{hello: said, proxied: proxied, hasPlainWrites: string(result.Rows[0][2]) == "t"}
	return nil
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
		Owner: p.owner + l.slot, Defaults: role.Defaults, addr: raw.Conn.RemoteAddr(), proxied: l.proxied,
		HasPlainWrites: l.hasPlainWrites, process: l.pid, waited: waited, hijacked: conn.PgConn(),
	}
	if gated, ok := s.Conn.(*gatedConn); ok {
		s.Conn = gated.Conn
	}
	return s, nil
}
