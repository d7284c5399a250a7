package pgwire

import (
	"crypto/tls"
	"io/fs"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard"
	"ringside/sidecar/topology"
)

// Config holds the endpoint's settings. It has no defaults: package config supplies and checks every value.
type Config struct {
	Listen     string      // IP:port, or unix:/path of the socket file
	SocketMode fs.FileMode // of a Unix socket
	Database   string      // the name that clients ask for

	MaxClients    int // including those that are logging in
	MaxMessage    int // bytes
	MaxStatements int // prepared, per client

	QueueLimit      int           // clients that wait for a session of one shard
	QueryWait       time.Duration // how long one of them waits
	IdleTransaction time.Duration // 0: no limit
	ViewTTL         time.Duration
}

// Deps are the components that the endpoint uses.
type Deps struct {
	Topology *topology.Holder
	Shards   Shards
	// User looks up a user of the configuration as it was last read. Any goroutine calls it.
	User func(name string) (User, bool)
	// Certificate returns the certificate as it was last read. Nil: the endpoint offers no TLS.
	Certificate func() *tls.Certificate
	// Suspect has the catalog read, because a shard has contradicted the topology.
	Suspect    func()
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// User is a role that clients log in as, and the endpoint in turn on the shards.
type User struct {
	Password    string
	SessionMode bool // a client keeps its sessions until it leaves
}

// Shards is what the endpoint needs of *origin.Fleet.
type Shards interface {
	Confirmation(name string) *shard.Confirmation
}
