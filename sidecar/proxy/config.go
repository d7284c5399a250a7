package proxy

import (
	"context"
	"crypto/tls"
	"time"

	"ringside/resp"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/proxy/internal/settings"
)

// Config holds what can be set. Zero fields of DefaultConfig's result are for the caller to fill in.
type Config = settings.Config

// DefaultConfig returns the defaults; Name, Version and Listen are still to be set.
func DefaultConfig() Config {
	return Config{
		MaxClients: 10000, Loops: 1, Limits: resp.DefaultLimits(), InFlight: 1024,
		OutputSoft: 1 << 20, OutputHard: 256 << 20, UpstreamCalls: 1 << 16,
		OutputMessages: 32 << 20, Subscriptions: 1 << 16,
		PrivateUpstreams: 1024, PrivateIdle: 10 * time.Second, QueuedCommands: 1 << 16, QueuedBytes: 64 << 20,
		ConnectTimeout: 500 * time.Millisecond, ReplyTimeout: 3 * time.Second, RowTimeout: 5 * time.Second, RowOps: 8192,
		SweepTimeout: time.Minute, UpstreamIdle: 5 * time.Minute, SlowFrom: 10 * time.Millisecond,
		ViewTTL: time.Second, NearMemory: 64 << 20,
	}
}

// Row is what a read found.
type Row = rowroute.Row

// Rows answers what a loop cannot answer from the cache. Its methods block, obey ctx, and are called from many goroutines.
// It is an interface because floor 2 must not know PostgreSQL.
type Rows interface {
	// Read reads the rows of keys, and calls got with the indexes of those that are there by then, until each has been told once: of rows, which has
	// one for each key, it may use those and the ones told before. It calls it on the caller's goroutine. at is good for that call; a key stays valid
	// and unchanged until its row has been told.
	Read(ctx context.Context, keys []keyspace.Key, got func(at []int, rows []Row))
	// Write returns once the write is on the shard and no reader can be given what it replaced.
	Write(ctx context.Context, op keyspace.Op) (keyspace.Outcome, error)
	// Refuses returns the error with which a write of the row would be refused now because its shard has too much to do; nil: Write may try. It is called on
	// the loops, must not block, and allocates nothing.
	Refuses(key *keyspace.Key) error
	// Refresh has the cached copy of a row made anew in the background, if nobody does that already. It does not wait. The key stays valid and
	// unchanged.
	Refresh(key keyspace.Key)
}

// Shards gives what a shard last confirmed. The pointer stays the same for a name.
type Shards interface {
	Confirmation(name string) *shard.Confirmation
}

// Credentials are how a cache server is spoken to.
type Credentials struct {
	Username, Password string
	TLS                *tls.Config // nil: plain TCP. An empty ServerName stands for the host of the server's address
}

// Cluster tells what the sidecar knows of the others.
type Cluster interface {
	// Sidecars returns how many are alive, this one included. It is called on the loops and must not block.
	Sidecars() int
}
