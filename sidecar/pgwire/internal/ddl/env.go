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

// Deps are the components that all transactions share. pgwire.Deps describes them, and says which may be nil.
type Deps struct {
	Topology     *topology.Holder
	Schemas      Schemas
	Rows         Rows
	Keyspaces    *keyspace.Set
	Fingerprints func(ctx context.Context, shard string) (map[string]string, error)
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	FollowTables func(ctx context.Context, vacated map[string]uint32) error
	Broadcast    func(ctx context.Context, message []byte) // a FenceMessage, to this sidecar too
	Poison       func(ctx context.Context, shard string, r *origin.Report) (lift func())
	EndCatalog   func(ctx context.Context, r *origin.Report) error
	// MaxCommitAge is the age from which a shard stops a statement that was sent together with its COMMIT.
	MaxCommitAge time.Duration
	Log          *slog.Logger
}

// Schemas is what a Change needs of *schemas.Source.
type Schemas interface {
	Current(*topology.Topology) *bind.Schema
	Want()
	Defer(bind.Outdated)
	Lag(*bind.Schema) *bind.Lag
	Uncommitted(t *topology.Topology, encoded, shardKeys []byte) (*bind.Schema, error)
}

// Rows is what a Change needs of the row service.
type Rows interface {
	CommittedSQL(ctx context.Context, shard string, r *origin.Report) error
}

// Client is the one whose transaction runs the DDL.
type Client interface {
	// Join returns the transaction's session on a shard, and takes one if it has none there.
	Join(shard string) (*backend.Backend, error)
	// JoinQuietly is Join for a repeated statement with some effects. Until done, the client gets none of its notices.
	JoinQuietly(shard string, effects bind.Effects) (s *backend.Backend, done func(), err error)
	// Notice sends the client a notice of its present statement, and Warn a warning of its commit.
	Notice(*pgconn.PgError)
	Warn(*pgconn.PgError)
	// ReloadSchema waits for the sidecar to read the committed catalogs.
	ReloadSchema() error
	// RequireApart returns an error unless code may draw from each shard's own copy of its sequence.
	RequireApart(bind.Code) error
}

// Env is what a call is told of its transaction.
type Env struct {
	*Deps
	Client Client
	Task   *task.Task

	Schema     *bind.Schema // by which its first statement was routed
	SearchPath []string
	InBlock    bool // its sessions are in transaction blocks
	Alters     bool // it is known to have run DDL
}

// everyShard returns the transaction's session on each shard, that on the home shard first.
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

// ReadCommitted has a session of the sidecar's own run a query of the catalogs.
func (env Env) ReadCommitted(shard, sql string) (value []byte, err error) {
	env.Task.Offload(func(ctx context.Context) { value, err = env.ReadCatalogs(ctx, shard, sql) })
	if err != nil {
		return nil, fmt.Errorf("reading the catalogs of shard %s: %w", shard, err)
	}
	return value, nil
}

func (env Env) warn(hint, message string) {
	env.Client.Warn(sqlerr.Refuse("01000", hint, "%s", message))
}
