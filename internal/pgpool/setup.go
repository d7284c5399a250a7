package pgpool

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/internal/dial"
	"ringside/internal/failpoint"
	"ringside/shard"
)

// Settings that all pools share.
const (
	connLifetime = time.Hour
	connIdleTime = time.Minute
	pingTimeout  = 500 * time.Millisecond
	// pingAfter is how long a connection must have been idle for mayBeDead.
	pingAfter = 10 * time.Second
)

// Options say how a component's connections differ from what their DSN asks for. A zero field changes nothing.
type Options struct {
	// Standby requires a standby. Without it the server must be a primary, whatever the DSN's target_session_attrs
	// says: a standby would answer with old data and take no writes.
	Standby bool
	// Replication makes it a logical replication connection.
	Replication bool
	// OwnSession makes connecting fail with ErrPooler behind a transaction pooler. A connection outside of a pool needs
	// it if it prepares statements or relies on its settings: only a pool's connections are translated for a pooler.
	OwnSession bool
	// Unprepared prepares no statement, so that a single connection works behind a transaction pooler.
	Unprepared bool

	// ApplicationName is what pg_stat_activity shows, unless the DSN has a name of its own.
	ApplicationName string
	// ForceApplicationName makes ApplicationName replace the DSN's.
	ForceApplicationName bool

	// ConnectTimeout bounds the attempt to connect to one host, unless the DSN has a shorter connect_timeout.
	ConnectTimeout time.Duration
	// ForceConnectTimeout makes ConnectTimeout replace a shorter one too.
	ForceConnectTimeout bool
	// BoundLookup applies the connect timeout to the DNS lookup of each host as well. It is for callers that try
	// again, and then find the answer.
	BoundLookup bool
	// NoFailpoints exempts the connection from the rerouting that failpoint builds use to simulate partitions.
	NoFailpoints bool
	// GiveUpOnSilence fails a statement of any length within 8 s once its server answers no new connection either. It
	// is not for a pool's connections.
	GiveUpOnSilence bool

	// The server's statement_timeout, lock_timeout and idle_in_transaction_session_timeout.
	StatementTimeout, LockTimeout, IdleInTransactionTimeout time.Duration
	// UTF8 sets client_encoding, whatever the default of the database or the role is.
	UTF8 bool
	// FixedFormats fixes the time zone and the other settings by which values become text and are read from it.
	FixedFormats bool
	// Settings are further run-time parameters. They replace those of the DSN.
	Settings map[string]string
}

// Configure parses a DSN and applies o. It does not touch the network. The result is for New or NewUnbudgeted, and its
// ConnConfig for a single connection. The DSN may have pgxpool's settings in either case.
//
// The settings are applied after connecting, by ValidateConnect and AfterConnect, which the caller must not replace.
// Every session also gets read committed as its default, no transaction_timeout, and ringside's schema last on its
// search_path.
//
// The error begins with "dsn" and shows no secret. It leaves out the parser's message, which quotes the DSN: in a
// malformed one, any part may be the password.
func Configure(dsn string, o Options) (*pgxpool.Config, error) {
	conf, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	o.applyDialing(conf.ConnConfig)
	o.applyParameters(conf.ConnConfig.RuntimeParams)
	if o.Unprepared {
		conf.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
	conf.ConnConfig.OnNotice = noteCancelledWait
	(&handshake{options: o, settings: o.settings()}).install(&conf.ConnConfig.Config)
	return conf, nil
}

// Connect opens a single connection, outside of any budget. The caller closes it.
func Connect(ctx context.Context, dsn string, o Options) (*pgx.Conn, error) {
	conf, err := Configure(dsn, o)
	if err != nil {
		return nil, err
	}
	return pgx.ConnectConfig(ctx, conf.ConnConfig)
}

func parseDSN(dsn string) (*pgxpool.Config, error) {
	conf, err := pgxpool.ParseConfig(dsn)
	if dsn == "" || err != nil {
		return nil, fmt.Errorf("dsn %s", shard.DSNFault(err))
	}
	cc := conf.ConnConfig
	if err := dropLibpqKeywords(cc.RuntimeParams); err != nil {
		return nil, fmt.Errorf("dsn %w", err)
	}
	cc.LookupFunc, cc.DialFunc = dial.Lookup, dial.Context
	if cc.ConnectTimeout > 0 { // pgx does not apply it to a cancel request
		cc.DialFunc = dial.Within(cc.ConnectTimeout, nil)
	}
	return conf, nil
}

// Hosts returns the hosts that a DSN reaches by TCP, some perhaps twice. An invalid DSN has none.
func Hosts(dsn string) []string {
	conf, err := parseDSN(dsn)
	if err != nil {
		return nil
	}
	hosts := []string{conf.ConnConfig.Host}
	for _, fallback := range conf.ConnConfig.Fallbacks {
		hosts = append(hosts, fallback.Host)
	}
	return slices.DeleteFunc(hosts, func(host string) bool { return strings.HasPrefix(host, "/") })
}

// CheckDSN returns the error that Configure would return.
func CheckDSN(dsn string) error {
	_, err := Configure(dsn, Options{})
	return err
}

func (o Options) applyDialing(cc *pgx.ConnConfig) {
	dsnIsShorter := cc.ConnectTimeout > 0 && cc.ConnectTimeout < o.ConnectTimeout
	if o.ConnectTimeout > 0 && (o.ForceConnectTimeout || !dsnIsShorter) {
		cc.ConnectTimeout = o.ConnectTimeout
	}
	if o.BoundLookup {
		cc.LookupFunc = shard.LookupWithin(cc.ConnectTimeout, cc.LookupFunc)
	}
	if o.GiveUpOnSilence {
		cc.DialFunc = dialProbed(cc.DialFunc)
	}
	if !o.NoFailpoints {
		cc.DialFunc = failpoint.Dial(cc.DialFunc)
	}
}

// applyParameters sets the start-up parameters. Poolers pass on only a few.
func (o Options) applyParameters(params map[string]string) {
	if o.ApplicationName != "" && (o.ForceApplicationName || params["application_name"] == "") {
		params["application_name"] = o.ApplicationName
	}
	if o.Replication {
		params["replication"] = "database"
	}
	if o.UTF8 {
		params["client_encoding"] = "UTF8"
	}
}

// NewUnbudgeted returns a plain pool of at most size connections, without admission or slots, for a database that has
// no connection budget. It opens no connection and takes ownership of conf. The connect timeout grows with patience,
// which the pool resets whenever it has connected.
func NewUnbudgeted(conf *pgxpool.Config, size int, patience *shard.Patience) (*pgxpool.Pool, error) {
	conf.BeforeConnect = func(_ context.Context, cc *pgx.ConnConfig) error {
		extendConnectTimeout(cc, patience)
		translateIfShared(cc)
		return nil
	}
	conf.AfterConnect = func(context.Context, *pgx.Conn) error {
		patience.Answered()
		return nil
	}
	conf.ShouldPing = mayBeDead // pgxpool's own rule would double the statements of a slow poll
	return newPgxPool(conf, size)
}

// mayBeDead implements pgxpool.Config.ShouldPing: the connection has been idle for long, or the server has closed it or
// sent its last error.
func mayBeDead(_ context.Context, p pgxpool.ShouldPingParams) bool {
	return p.IdleDuration > pingAfter || peek(p.Conn) != socketQuiet
}

// needsPing is pgxpool's own rule, except behind a transaction pooler: a ping would wait in its queue, and time out.
func needsPing(ctx context.Context, p pgxpool.ShouldPingParams) bool {
	return p.IdleDuration > time.Second && (!Shared(p.Conn) || mayBeDead(ctx, p))
}

func newPgxPool(conf *pgxpool.Config, size int) (*pgxpool.Pool, error) {
	conf.MaxConns = int32(size)
	conf.MinConns, conf.MinIdleConns = 0, 0 // pgxpool would open them in the background, bypassing admission
	conf.MaxConnLifetime, conf.MaxConnIdleTime = connLifetime, connIdleTime
	conf.PingTimeout = pingTimeout
	// The context bounds nothing: connections are opened later, under the contexts of the callers that need them.
	return pgxpool.NewWithConfig(context.Background(), conf)
}

// extendConnectTimeout gives a server that has been slow more time to start a session. Dialing keeps the original
// timeout, so that an unreachable host does not delay the next host of the DSN.
func extendConnectTimeout(cc *pgx.ConnConfig, patience *shard.Patience) {
	cc.DialFunc = shard.DialWithin(cc.ConnectTimeout, cc.DialFunc)
	cc.ConnectTimeout = patience.Of(cc.ConnectTimeout)
}
