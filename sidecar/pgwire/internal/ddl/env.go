package ddl

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// Deps are the components that all transactions share. Most come from pgwire.Deps.
type Deps struct {
	// Topology holds the cluster's current topology.
	Topology *topology.Holder
	// Schemas supplies the schemas by which the sidecar routes statements.
	Schemas Schemas
	// Rows invalidates cached rows.
	Rows Rows
	// Keyspaces are the configured keyspaces, which say which tables have cached rows.
	Keyspaces *keyspace.Set
	// Fingerprints returns a fingerprint of the committed definition of each keyspace's table on a shard, by table
	// name. If it is nil, DDL flushes only the tables that it locks in a transaction.
	Fingerprints func(ctx context.Context, shard string) (map[string]string, error)
	// ReadCatalogs runs a query that returns one value on a shard, in one of the sidecar's own sessions. If it is nil,
	// DDL is not validated before its commit.
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	// FollowTables updates the topology's records of tables that a migration has dropped, renamed or sharded. vacated
	// maps the names to be updated to the tables' OIDs on the home shard. If it is nil, an operator must update the
	// records.
	FollowTables func(ctx context.Context, vacated map[string]uint32) error
	// Broadcast sends an encoded FenceMessage to all sidecars, this one included, and waits for those that answer.
	Broadcast func(ctx context.Context, message []byte)
	// SetWriteIntents puts write intents on the cache entries that r names, so that readers neither use nor fill them
	// until lift is called. It may be nil.
	SetWriteIntents func(ctx context.Context, shard string, r *origin.Report) (lift func())
	// EndCatalog invalidates all cached results, by invalidating the catalog token, a cache entry on which they all
	// depend. It records in r when the client may be told of the commit. It is nil if no results are cached.
	EndCatalog func(ctx context.Context, r *origin.Report) error
	// MaxCommitAge is the age from which a shard stops a statement that was sent together with its COMMIT.
	MaxCommitAge time.Duration
	Log          *slog.Logger
}

// Schemas supplies the schemas by which the sidecar routes statements. *schemas.Source implements it.
type Schemas interface {
	// Current returns the sidecar's schema of the committed system catalogs for a topology, or nil if none is loaded.
	// It does not block.
	Current(*topology.Topology) *bind.Schema
	// Want makes the sidecar read the system catalogs from then on, even if routing does not need them.
	Want()
	// Defer records the names about which committed DDL has made the schema wrong, in place of a reload. Current goes
	// on returning the same schema until the next load.
	Defer(bind.Outdated)
	// Lag returns what a result of Current may be wrong about because of DDL that was passed to Defer and has not been
	// loaded yet, or nil.
	Lag(*bind.Schema) *bind.Lag
	// Uncommitted builds a transaction's own schema from what its session has returned: encoded for
	// pgcatalog.ClientChangesSQL, and shardKeys for ringside.shard_keys.
	Uncommitted(t *topology.Topology, encoded, shardKeys []byte) (*bind.Schema, error)
}

// Rows is what a Change needs of the row service, which keeps the cached rows.
type Rows interface {
	// CommittedSQL invalidates the cached rows that r names, after a transaction has committed on the shard.
	CommittedSQL(ctx context.Context, shard string, r *origin.Report) error
}

// Client is the client whose transaction runs the DDL.
type Client interface {
	// Join returns the transaction's session on a shard, and acquires one if the transaction has none there.
	Join(shard string) (*backend.Backend, error)
	// JoinQuietly is like Join, for a statement that has already run on the home shard. It adds effects to those of the
	// session. The client gets none of the session's notices until done is called.
	JoinQuietly(shard string, effects bind.Effects) (s *backend.Backend, done func(), err error)
	// Notice sends the client a notice that belongs to its current statement.
	Notice(*pgconn.PgError)
	// Warn sends the client a warning that belongs to its commit. A report with the SQLSTATE 00000 is sent as a notice.
	Warn(*pgconn.PgError)
	// ReloadSchema waits until the sidecar has read the committed system catalogs again.
	ReloadSchema() error
	// RequireApart returns an error unless the sequence that the code uses is set apart, which means that the shards'
	// copies give different values, so that the code may allocate from each shard's own copy of it.
	RequireApart(bind.Code) error
}

// Env gives a call into this package the current state of its transaction, and the components of the sidecar.
type Env struct {
	*Deps
	// Client is the client that owns the transaction.
	Client Client
	// Task is the client's task, which waits while blocking work runs on another goroutine.
	Task *task.Task

	// Schema is the schema by which the transaction's first statement was routed.
	Schema *bind.Schema
	// SearchPath is the client's current search path.
	SearchPath []string
	// InBlock is true if the transaction's sessions are in transaction blocks, so that its DDL can still be rolled
	// back.
	InBlock bool
	// Alters is true if the transaction is known to have run DDL.
	Alters bool
}

// everyShard returns the transaction's session on each shard, the home shard's first. It acquires those that the
// transaction lacks.
func (env Env) everyShard() ([]*backend.Backend, error) {
	t := env.Topology.Current()
	home, err := env.Client.Join(t.Home())
	sessions := []*backend.Backend{home}
	for _, other := range t.Shards {
		if err == nil && other.Name != t.Home() {
			var s *backend.Backend
			s, err = env.Client.Join(other.Name)
			sessions = append(sessions, s)
		}
	}
	return sessions, err
}

// ReadCommitted runs a query of the system catalogs that returns one value. It uses one of the sidecar's own sessions
// on the shard, which does not see the transaction's uncommitted DDL.
func (env Env) ReadCommitted(shard, sql string) (value []byte, err error) {
	env.Task.Offload(func(ctx context.Context) { value, err = env.ReadCatalogs(ctx, shard, sql) })
	if err != nil {
		return nil, fmt.Errorf("reading the catalogs of shard %s: %w", shard, err)
	}
	return value, nil
}

// warn sends the client a warning, with SQLSTATE 01000, that belongs to its commit.
func (env Env) warn(hint, message string) {
	env.Client.Warn(sqlerr.Refuse("01000", hint, "%s", message))
}
