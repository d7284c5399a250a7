package pgpool

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// handshakeTimeout bounds what follows the first statement of a new connection.
	handshakeTimeout = 5 * time.Second
	// linkKey is where a connection keeps its link.
	linkKey = "ringside.link"
)

// helloSQL is the first statement of every connection. It changes nothing that outlives its transaction. It begins like
// readCommittedSQL, but with LOCAL, without which pg_settings would list the level as set by the session.
const helloSQL = NoSlotYet + ` set local transaction_isolation = 'read committed'; select pg_catalog.pg_backend_pid(),
pg_catalog.current_setting('transaction_read_only'), pg_catalog.pg_is_in_recovery(), current_user,
pg_catalog.current_setting('search_path'), pg_catalog.current_setting('default_transaction_isolation'),
pg_catalog.current_setting('transaction_timeout', true)`

// hello is the answer to helloSQL.
type hello struct {
	pid               string
	readOnly, standby bool
	defaults          defaults
}

func sayHello(ctx context.Context, conn *pgconn.PgConn) (hello, error) {
	results, err := conn.Exec(ctx, helloSQL).ReadAll()
	if err != nil {
		return hello{}, err
	}
	if len(results) != 2 || len(results[1].Rows) != 1 || len(results[1].Rows[0]) != 7 {
		return hello{}, errors.New("the server does not answer like PostgreSQL")
	}
	column := func(i int) string { return string(results[1].Rows[0][i]) }
	return hello{
		pid: column(0), readOnly: column(1) == "on", standby: column(2) == "t",
		defaults: defaults{role: column(3), searchPath: column(4), isolation: column(5), transactionTimeout: column(6)},
	}, nil
}

// link is what is known of the way from one connection to its server.
type link struct {
	hello
	proxied  bool     // the process id that the connection was given is not the server's
	shared   bool     // each transaction may run in another session of the server
	settings settings // that the component has asked for
	applied  settings // all that a session of its own was given at its start

	inherited inheritance

	slot       int         // that the session holds; 0 if it has none
	owner      int         // the key of its lock of class lockPoolOwner
	translator *translator // of a shared connection in a pool
	server     string      // the value of ServerSQL; empty until it is needed

	hasPlainWrites bool     // see ClientSession
	also           []string // of a client session: see Login.also
	formerHolders  []uint32 // of a client session: the processes that had a slot when it began to wait for one
}

// linkOf returns the link of a connection; the zero value if it was not made by Configure.
func linkOf(conn *pgconn.PgConn) *link {
	if l, ok := conn.CustomData()[linkKey].(*link); ok {
		return l
	}
	return &link{}
}

// Shared reports whether conn leads to a transaction pooler, so that no state of its session outlives a transaction.
func Shared(conn *pgx.Conn) bool { return linkOf(conn.PgConn()).shared }

// handshake prepares the connections of one DSN for use.
type handshake struct {
	options    Options
	settings   settings
	keepalives settings // only for a session of its own
	sharing    sharingProbe
}

// install makes cc run the handshake. cc must be complete otherwise.
func (h *handshake) install(cc *pgconn.Config) {
	h.keepalives = keepalivesBeside(cc.RuntimeParams)
	cc.ValidateConnect = h.validate
	h.sharing.second = cc.Copy()
	cc.AfterConnect = h.finish
}

// validate implements pgconn.Config.ValidateConnect. After an error, pgconn tries the next host of the DSN.
func (h *handshake) validate(ctx context.Context, conn *pgconn.PgConn) error {
	said, err := sayHello(ctx, conn)
	switch {
	case err != nil:
		return err
	case h.options.Standby && !said.standby:
		return pgconn.ErrPrimaryConnection
	case !h.options.Standby && said.readOnly:
		return pgconn.ErrReadOnlyConnection
	}
	proxied := said.pid != strconv.FormatUint(uint64(conn.PID()), 10)
	conn.CustomData()[linkKey] = &link{hello: said, proxied: proxied, settings: h.settings}
	return nil
}

// finish implements pgconn.Config.AfterConnect. It applies the settings, unless other clients would inherit them.
func (h *handshake) finish(ctx context.Context, conn *pgconn.PgConn) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	l := linkOf(conn)
	if l.proxied && !h.options.Replication { // no pooler shares a replication connection
		found, err := h.sharing.of(ctx, conn)
		switch {
		case found == ownSession:
		case conn.IsClosed():
			return err
		case !h.options.OwnSession:
			l.shared = true // which is safe also if it is not true
			return nil
		case found == sharedSession:
			return ErrPooler
		default:
			return fmt.Errorf("the dsn leads to a proxy, and a second connection, which shows whether it shares "+
				"sessions, has failed (if it is a pooler, set direct_dsn): %w", err)
		}
	}
	all := h.settings.over(l.defaults)
	maps.Copy(all, h.keepalives)
	if h.options.UTF8 && conn.ParameterStatus("client_encoding") != "UTF8" { // a proxy has dropped the parameter
		all["client_encoding"] = "UTF8"
	}
	l.applied = all
	return conn.Exec(ctx, NoSlotYet+" "+readCommittedSQL+"; "+all.sql(false)).Close()
}
