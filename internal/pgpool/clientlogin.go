package pgpool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
)

// ClientApplicationName is the application_name of a client session whose client has set none.
const ClientApplicationName = "ringside sql"

// clientHelloSQL shows whether a client session is fit for use, and gives ClientSession.HasPlainWrites. That needs no
// right on the schema.
const clientHelloSQL = NoSlotYet + ` select ` + ServerSQL + `, pg_catalog.current_setting('ringside.endpoint', true),
exists (select from pg_catalog.pg_proc p where p.proname operator(pg_catalog.=) 'is_plain_once'
	and p.pronamespace operator(pg_catalog.=) pg_catalog.to_regnamespace('ringside'))`

var (
	// ErrOtherServer means that the DSN of the SQL clients leads to another database than that of the pool.
	ErrOtherServer = errors.New("this is not the database that has answered as the shard: " +
		"if the shard has a direct_dsn, it must lead to the same database as its dsn")

	// errSettingsDropped means that a session has started without the settings of its start-up message.
	errSettingsDropped = fmt.Errorf("%w", ErrPooler)
)

// Login is the role of a client session.
type Login struct {
	User, Password string
	// IdleInTransactionTimeout is the server's idle_in_transaction_session_timeout. Zero leaves the role's default.
	IdleInTransactionTimeout time.Duration
	// Defaults are those of the role on the home shard, or nil to leave the server's own. Clients fills them in.
	Defaults *pgcatalog.Defaults

	also []string // the names of the Defaults to pass besides the pinned ones
}

// parameters returns the start-up parameters, with the settings inside "options" or each as a parameter of its own.
// RESET ALL and DISCARD ALL return to them, which they would not do to values that were set later. Unlike a pool's
// session, this one has no tcp_user_timeout: that would end it when its client reads a large result slowly.
// stranded.go and deadpath.go end the sessions whose connections have died.
func (l Login) parameters(inOptions bool) map[string]string {
	params := l.passed()
	params["ringside.endpoint"] = "on"
	maps.Copy(params, keepalives)
	if l.IdleInTransactionTimeout > 0 {
		params["idle_in_transaction_session_timeout"] = milliseconds(l.IdleInTransactionTimeout)
	}
	if inOptions {
		params = map[string]string{"options": asOptions(params)}
	}
	params["application_name"] = ClientApplicationName
	return params
}

// clientDialer logs in to a shard for SQL clients.
type clientDialer struct {
	dsn            string
	server         string        // the value of ServerSQL that a session must have
	standby        bool          // that server is a standby
	connectTimeout time.Duration // for one host
	pool           *Pool         // gives connect permits and more time for a slow server; nil outside a sidecar
	// inOptions is true if the last login has needed its settings inside the parameter "options".
	inOptions *atomic.Bool
	// trustsProxy leaves out the test for a transaction pooler, which takes a second connection.
	trustsProxy bool
}

// dialer returns a clientDialer for the present DSN and server.
func (c *Clients) dialer() clientDialer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return clientDialer{
		dsn: c.dsn, server: c.server, standby: c.pool.cfg.Standby,
		connectTimeout: c.connectTimeout, pool: c.pool, inOptions: &c.inOptions,
	}
}

// connect opens a session that has the settings of login. Some proxies pass on only the parameter "options", and others
// all but that one, so if the settings do not arrive in one form, connect tries the other and remembers it.
func (d clientDialer) connect(ctx context.Context, login Login) (*pgx.Conn, error) {
	inOptions := d.inOptions.Load()
	conn, err := d.attempt(ctx, login, inOptions)
	if !errors.Is(err, errSettingsDropped) {
		return conn, err
	}
	conn, err = d.attempt(ctx, login, !inOptions)
	if err == nil {
		d.inOptions.Store(!inOptions)
	}
	return conn, err
}

func (d clientDialer) attempt(ctx context.Context, login Login, inOptions bool) (*pgx.Conn, error) {
	cc, err := d.configure(login, inOptions)
	if err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, cc)
	if poolerSays(err, "unsupported startup parameter") {
		return nil, ErrPooler
	}
	return conn, err
}

// configure keeps of the DSN only the way to the database.
func (d clientDialer) configure(login Login, inOptions bool) (*pgx.ConnConfig, error) {
	conf, err := parseDSN(d.dsn)
	if err != nil {
		return nil, err
	}
	cc, p := conf.ConnConfig, d.pool
	Options{ConnectTimeout: d.connectTimeout, BoundLookup: true}.applyDialing(cc)
	cc.Database = cmp.Or(cc.Database, cc.User)
	cc.User, cc.Password, cc.RuntimeParams = login.User, login.Password, login.parameters(inOptions)
	cc.DefaultQueryExecMode = pgx.QueryExecModeExec
	if p != nil {
		extendConnectTimeout(cc, p.cfg.Patience)
	}

	cc.ValidateConnect = d.checkClient
	sharing := sharingProbe{second: cc.Config.Copy()}
	var connected atomic.Bool // afterwards, pgx dials only to cancel a statement
	cc.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		connected.Store(true)
		if d.trustsProxy || !linkOf(conn).proxied {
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
	if dial := cc.DialFunc; p != nil && p.cfg.Semaphore != nil {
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
func (d clientDialer) checkClient(ctx context.Context, conn *pgconn.PgConn) error {
	said, err := sayHello(ctx, conn)
	if err != nil {
		return err
	}
	result := conn.ExecParams(ctx, clientHelloSQL, nil, nil, nil, nil).Read()
	switch {
	case result.Err != nil:
		return result.Err
	case said.standby && !d.standby:
		return pgconn.ErrReadOnlyConnection
	case len(result.Rows) != 1 || string(result.Rows[0][0]) != d.server:
		return ErrOtherServer
	case string(result.Rows[0][1]) != "on":
		return errSettingsDropped
	}
	proxied := said.pid != strconv.FormatUint(uint64(conn.PID()), 10)
	conn.CustomData()[linkKey] = &link{hello: said, proxied: proxied, hasPlainWrites: string(result.Rows[0][2]) == "t"}
	return nil
}
