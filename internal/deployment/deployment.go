package deployment

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/display"
	"ringside/internal/pgpool"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const (
	// connectTimeout is the least time that connecting may take. A command is in no hurry, and does not try again.
	connectTimeout = 5 * time.Second
	// replyTimeout bounds one reply of a cache server.
	replyTimeout = 10 * time.Second
)

// Deployment opens connections to the servers of one configuration. It holds none itself, and is safe for concurrent
// use.
type Deployment struct {
	Config *config.Config
	// Process is the id of a calling sidecar that probes the cache servers already, and so is no evidence of others.
	Process string

	access  *Access
	servers *cache.Servers
}

// New reads the certificates that cfg names. It opens no connection.
func New(cfg *config.Config) (*Deployment, error) {
	access, err := NewAccess(cfg)
	if err != nil {
		return nil, err
	}
	c := cache.DefaultServersConfig()
	c.ConnectTimeout = max(connectTimeout, cfg.Limits.ConnectTimeout)
	servers, err := cache.NewServers(c, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	return &Deployment{Config: cfg, access: access, servers: servers}, nil
}

// CacheConfig returns the address and the credentials of a cache server, which the configuration need not list.
func (d *Deployment) CacheConfig(name, addr string) cache.ServerConfig {
	cred := d.access.Of(name)
	return cache.ServerConfig{Name: name, Addr: addr, Username: cred.Username, Password: cred.Password, TLS: cred.TLS}
}

// Cache returns a client of database db of a cache server. It connects at its first command, and the caller closes it.
// go-redis reports failed attempts on standard error unless the program has called cache.LogRedis.
func (d *Deployment) Cache(name, addr string, db int) *redis.Client {
	return d.servers.OpenDatabase(d.CacheConfig(name, addr), db, replyTimeout)
}

// DSN returns a shard's connection string. The topology's has no password, so the configuration's comes first. For a
// shard of the configuration, sh needs only its name.
func DSN(cfg *config.Config, sh topology.Shard) string {
	return cmp.Or(string(cfg.Shard(sh.Name).DSN), sh.DSN)
}

// DirectDSN returns the connection string for work that needs a session of its own on a shard's server, which a
// transaction pooler does not give. It is DSN unless the shard has a direct_dsn.
func DirectDSN(cfg *config.Config, sh topology.Shard) string {
	return cmp.Or(string(cfg.Shard(sh.Name).DirectDSN), sh.DirectDSN, DSN(cfg, sh))
}

// CatalogDSN returns the catalog's connection string, or the direct_dsn of the shard that has the same one. It is empty
// without a catalog.
func CatalogDSN(cfg *config.Config) string {
	for _, sh := range cfg.Shards {
		if sh.DSN == cfg.Catalog.DSN && sh.DirectDSN != "" {
			return string(sh.DirectDSN)
		}
	}
	return string(cfg.Catalog.DSN)
}

// AdminAddr returns the address at which a command on the sidecar's machine reaches its admin port.
func AdminAddr(cfg *config.Config) string {
	if addr, err := netip.ParseAddrPort(cfg.Admin.Listen); err == nil && addr.Addr().IsUnspecified() {
		return fmt.Sprintf("127.0.0.1:%d", addr.Port())
	}
	return cfg.Admin.Listen
}

// ScriptCommand returns the pipeline that runs doctor's script for a file on the PostgreSQL server at an address.
// flags are further ones for doctor.
func ScriptCommand(file, host string, port uint16, flags ...string) string {
	psql := []string{"psql", "-h", host, "-U", "postgres"}
	if ip, _ := netip.ParseAddr(host); ip.IsLoopback() || host == "localhost" || strings.HasPrefix(host, "/") {
		psql = []string{"sudo", "-u", "postgres", "psql"} // the superuser of a Linux package has no password
	}
	doctor := append([]string{"doctor", "-c", file, "--script"}, flags...)
	return fmt.Sprintf("%s | %s -p %d", display.Command(doctor...), display.ShellLine(psql...), port)
}

// Session says how a session differs from the plainest one.
type Session struct {
	Name     string // its application_name, such as "ringside doctor"
	ReadOnly bool   // the server refuses every change
	// The server's statement_timeout and lock_timeout; 0 leaves the default.
	StatementTimeout, LockTimeout time.Duration
	// User, unless it is empty, logs in with Password in place of the connection string's role.
	User, Password string
}

// ShardConnectTimeout bounds the attempt to connect to one host of a PostgreSQL server.
func (d *Deployment) ShardConnectTimeout() time.Duration {
	return max(connectTimeout, d.Config.Limits.ShardConnectTimeout)
}

// Shard connects to a shard by its DirectDSN.
func (d *Deployment) Shard(ctx context.Context, sh topology.Shard, s Session) (*pgx.Conn, error) {
	return d.Connect(ctx, DirectDSN(d.Config, sh), s)
}

// Catalog connects to the catalog's database by CatalogDSN.
func (d *Deployment) Catalog(ctx context.Context, s Session) (*pgx.Conn, error) {
	return d.Connect(ctx, CatalogDSN(d.Config), s)
}

// Connect opens one connection to the primary that dsn leads to, outside of any budget. The caller closes it.
//
// Behind a transaction pooler, which pgpool.Shared tells, the connection prepares no statement and has none of the
// settings of s but the name: other clients of the pooler would inherit them.
func (d *Deployment) Connect(ctx context.Context, dsn string, s Session) (*pgx.Conn, error) {
	o := pgpool.Options{
		ApplicationName: s.Name, ForceApplicationName: true, UTF8: true,
		ConnectTimeout:   d.ShardConnectTimeout(),
		StatementTimeout: s.StatementTimeout, LockTimeout: s.LockTimeout,
	}
	if s.ReadOnly {
		o.Settings = map[string]string{"default_transaction_read_only": "on"}
	}
	conf, err := pgpool.Configure(dsn, o)
	if err != nil {
		return nil, err
	}
	if c := conf.ConnConfig; s.User != "" {
		c.Database, c.User, c.Password = cmp.Or(c.Database, c.User), s.User, s.Password
	}
	conn, err := pgx.ConnectConfig(ctx, conf.ConnConfig)
	if err != nil || !pgpool.Shared(conn) {
		return conn, err
	}
	_ = conn.Close(ctx) // it has only read
	conf.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	return pgx.ConnectConfig(ctx, conf.ConnConfig)
}
