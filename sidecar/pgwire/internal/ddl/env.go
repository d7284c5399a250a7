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
	// name. Tables whose fingerprints change across DDL have their cached rows invalidated. If Fingerprints is nil,
	// that happens only for the tables that the DDL locks in a transaction.
	Fingerprints func(ctx context.Context, shard string) (map[string]string, error)
	// ReadCatalogs runs a query that returns one value on a shard, in one of the sidecar's own sessions. If it is nil,
	// DDL is not validated before its commit, shards no new tables, and treats each shard as a server of its own.
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	// FollowTables updates the topology's entries for tables that a migration has dropped, renamed or sharded. vacated
	// maps the names of the entries to the tables' OIDs on the home shard. If FollowTables is nil, an operator must
	// update the entries.
	FollowTables func(ctx context.Context, vacated map[string]uint32) error
	// Broadcast sends an encoded FenceMessage to all sidecars, this one included, and waits for those that answer.
	Broadcast func(ctx context.Context, message []byte)
	// SetWriteIntents marks the cache entries that r names as about to change, so that readers neither use nor fill
	// them until lift is called or the marks expire. If it is nil, cached results stay in use while DDL commits.
	SetWriteIntents func(ctx context.Context, shard string, r *origin.Report) (lift func())
	// EndCatalog invalidates all cached results, by invalidating the catalog token, a cache entry on which they all
	// depend. It records in r when the client may be told of the commit. It is nil if no results are cached.
	EndCatalog func(ctx context.Context, r *origin.Report) error
	// MaxCommitAge is how old a transaction may be on a shard when a COMMIT runs that was sent together with the last
	// statement. In an older one, a check between the two stops that COMMIT. SetFence waits longer than this.
	MaxCommitAge time.Duration
	Log          *slog.Logger
}

// Schemas supplies the schemas by which the sidecar routes statements. *schemas.Source implements it.
type Schemas interface {
	// Current returns the sidecar's schema of the committed system catalogs for a topology, or nil if none is loaded or
	// the loaded one has expired. It does not block.
	Current(*topology.Topology) *bind.Schema
	// Reload returns when the sidecar has read the committed system catalogs again, however long that takes.
	Reload(context.Context) error
	// Want makes the sidecar read the system catalogs from then on, even if routing does not need them.
	Want()
	// Defer records the names of the tables that committed DDL has changed, so that the schema need not be reloaded at
	// once. Until the next load, Current goes on returning the same schema, and Lag reports those tables. After too
	// many calls without a load, the schema expires instead.
	Defer(bind.Outdated)
	// Lag returns the names that a schema from Current may describe wrongly: those of the tables that DDL has changed
	// since its load, as told to Defer, and of the objects that use them. It returns nil if there are none. For a
	// schema that has been replaced, the result covers all names.
	Lag(*bind.Schema) *bind.Lag
	// Uncommitted builds a transaction's own schema from what its session has returned: encoded for
	// pgcatalog.ClientChangesSQL, and shardKeys for ringside.shard_keys.
	Uncommitted(t *topology.Topology, encoded, shardKeys []byte) (*bind.Schema, error)
}

// Rows is what a Change needs of the row service, which keeps the cached rows.
type Rows interface {
	// CommittedSQL invalidates the cached copies of the rows that r lists as changed. Call it after the transaction
	// that changed them has committed on the shard.
	CommittedSQL(ctx context.Context, shard string, r *origin.Report) error
}

// Client is the client whose transaction runs the DDL.
type Client interface {
	// Join returns the transaction's session on a shard, and acquires one if the transaction has none there.
	Join(shard string) (*backend.Backend, error)
	// JoinQuietly returns the transaction's session on a shard, acquiring one if needed, to repeat a statement that has
	// already run on the home shard. It records effects as what the statement does in that session. The client gets
	// none of the session's notices until done is called.
	JoinQuietly(shard string, effects bind.Effects) (s *backend.Backend, done func(), err error)
	// Notice sends the client a notice that belongs to its current statement.
	Notice(*pgconn.PgError)
	// Warn sends the client a warning that belongs to its commit. A report with the SQLSTATE 00000 is sent as a notice.
	Warn(*pgconn.PgError)
	// ReloadSchema waits until the sidecar has read the committed system catalogs again, for a limited time.
	ReloadSchema() error
	// RequireApart returns an error unless the given function, trigger or default may allocate from each shard's own
	// copy of its sequence. It may if the copies have been set to give disjoint values.
	RequireApart(bind.Code) error
}

// Env gives a call into this package the current state of its transaction, and the components of the sidecar.
type Env struct {
	// Deps holds the components of the sidecar that all transactions share.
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
	// Alters is true if the transaction counts as having run DDL (bind.Alters). TRUNCATE, DDL on temporary tables and
	// code that commits by itself count too.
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

// awaitSchema waits until the sidecar's schema has the DDL of a transaction that has ended. The wait has no limit of
// its own, since the commit cannot be taken back, and the other sidecars are told of it by what the reading finds.
// After a failure, a later statement that finds a name unknown tries again.
func (env Env) awaitSchema() {
	env.Task.Offload(func(ctx context.Context) { _ = env.Schemas.Reload(ctx) })
}

// warn sends the client a warning, with SQLSTATE 01000, that belongs to its commit.
func (env Env) warn(hint, message string) {
	env.Client.Warn(sqlerr.Refuse("01000", hint, "%s", message))
}
