package section

import (
	"crypto/tls"
	"net/netip"
	"time"
)

// Postgres is the SQL endpoint.
type Postgres struct {
	Listen     string         `yaml:"listen"`      // IP:port, or unix: and the path of the socket file
	SocketMode FileMode       `yaml:"socket_mode"` // permissions of the Unix socket
	Database   string         `yaml:"database"`    // the name that clients ask for; default: the first shard's
	Users      []PostgresUser `yaml:"users"`
	TLS        *ServerTLS     `yaml:"tls"` // nil: plain text only

	// CachedTables are enrolled in a new cluster's first topology, each as name or schema.name.
	CachedTables []string `yaml:"cached_tables"`
	// CacheNewTables makes a new cluster cache all tables, also those that are created later.
	CacheNewTables bool `yaml:"cache_new_tables"`

	MaxClients      int           `yaml:"max_clients"`
	MaxWaiting      int           `yaml:"max_waiting"`      // clients that wait for a session of one shard
	QueryWait       time.Duration `yaml:"query_wait"`       // how long one of them waits
	LockWait        time.Duration `yaml:"lock_wait"`        // for a commit in doubt; 0: QueryWait
	IdleTransaction time.Duration `yaml:"idle_transaction"` // 0: no limit
	MaxMessage      Size          `yaml:"max_message"`
	MaxMemory       Size          `yaml:"max_memory"`     // of all statements together
	MaxStatements   int           `yaml:"max_statements"` // prepared, per client

	// MaxOtherClients bounds the clients of other databases on the home shard's server. 0 refuses them.
	MaxOtherClients int `yaml:"max_other_clients"`

	// ConsistentReads keeps every read from seeing half of a transaction.
	ConsistentReads bool `yaml:"consistent_reads"`

	// ReplicaReads lets a shard's replicas run the statements whose results the cache lacks.
	ReplicaReads bool `yaml:"replica_reads"`

	ResultTTL  time.Duration `yaml:"result_ttl"`  // of a cached result
	ResultRate Size          `yaml:"result_rate"` // of the results that this sidecar stores in a second
}

// PostgresUser is a role that clients log in as, and the sidecar in turn on the shards.
type PostgresUser struct {
	Name     string `yaml:"name"`
	Password Secret `yaml:"password"`
	PoolMode string `yaml:"pool_mode"` // transaction or session

	// ServerPassword is what the sidecar logs in with on the shards. Empty: Password.
	ServerPassword Secret `yaml:"server_password"`
}

// ServerTLS names the PEM files of a listener's certificate. Paths are as in TLS.
type ServerTLS struct {
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"`

	certificate *tls.Certificate // what the files held when the configuration was read
}

// SetCertificate keeps what the files of t hold.
func SetCertificate(t *ServerTLS, c *tls.Certificate) { t.certificate = c }

// Certificate returns the certificate as it was when the configuration was read, or nil without tls.
func (p *Postgres) Certificate() *tls.Certificate {
	if p == nil || p.TLS == nil {
		return nil
	}
	return p.TLS.certificate
}

// Exposed reports whether other machines can connect.
func (p *Postgres) Exposed() bool {
	addr, err := netip.ParseAddrPort(p.Listen)
	return err == nil && !addr.Addr().IsLoopback() // an error: a Unix socket
}
