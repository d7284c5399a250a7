package txn

import (
	"context"
	"log/slog"
	"time"

	"ringside/internal/ids"
	"ringside/internal/movepause"
	"ringside/internal/panics"
	"ringside/internal/pgpool"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/sqlerr"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/commit"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/pgwire/internal/listen"
	"ringside/sidecar/pgwire/internal/plain"
	"ringside/sidecar/pgwire/internal/replicas"
	"ringside/sidecar/pgwire/internal/rest"
	"ringside/sidecar/pgwire/internal/schemas"
	"ringside/sidecar/pgwire/internal/sequences"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// schemaWait is how long a transaction with sessions waits for the schema.
const schemaWait = 7 * time.Second

// Config has the limits of pgwire.Config that concern transactions.
type Config struct {
	sqlpool.Config
	MaxMessage, MaxStatements, MaxMemory int
	ViewTTL, WriteTimeout, LockWait      time.Duration
	ConsistentReads                      bool
}

// Deps are the components that transactions use. pgwire.Deps describes them.
type Deps struct {
	Runner        *task.Runner
	Schemas       *schemas.Source
	Memory        *memory.Budget
	Topology      *topology.Holder
	Shards        Shards
	Rows          commit.Rows
	IDs           *ids.Source
	Keyspaces     *keyspace.Set
	Fingerprints  func(ctx context.Context, shard string) (map[string]string, error)
	ReadCatalogs  func(ctx context.Context, shard, sql string) ([]byte, error)
	FollowTables  func(ctx context.Context, vacated map[string]uint32) error
	Broadcast     func(ctx context.Context, message []byte) // to Receive, on this sidecar too
	Peers         Peers
	PoisonEarly   func(ctx context.Context, shard string, guess *origin.Report) (commit EarlyCommit, lift func())
	EndCatalog    func(ctx context.Context, r *origin.Report) error
	Password      func(user string) (password string, ofClients bool)
	Suspect       func()
	AskAll        movepause.Ask
	FindDeadlocks func()
	// Altered follows a transaction that may have committed DDL, before its client is told.
	Altered func()
	Counts  *sqlstats.Counts
	Load    Load
	Panics  *panics.Reporter
	Log     *slog.Logger
}

// Shards is what transactions need of *origin.Fleet.
type Shards interface {
	sqlpool.Shards
	backend.TypeReader
	Confirmation(name string) *shard.Confirmation
	// InDoubt reports whether a commit on several shards has been left half done there.
	InDoubt(name string) bool
}

// Manager is what the transactions of all clients of one event loop share.
type Manager struct {
	Pools     *sqlpool.Pools[*Session]
	Replicas  *replicas.Reader
	Schemas   *schemas.Source // any goroutine
	Fences    *ddl.Fences
	LockWaits *LockWaits

	cfg  Config
	deps Deps

	planner   *planner
	moves     movepause.Gate
	types     *backend.Types
	shared    exec.Shared
	outcomes  outcomes
	ddl       *ddl.Deps
	committer *commit.Committer
	plain     plain.Writes
	resting   *rest.Shards
	code      codeVersions
	apart     sequences.Apart
	relays    *listen.Relays
	sequences *sequences.Shared
	clients   map[*Client]struct{}
	sessions  map[*Session]struct{}
	spares    task.Spares[Transaction]
	renewedAt time.Time // the Schemas.ShadowedAt for which the pools were last renewed
}

// NewManager returns a Manager without clients and sessions.
func NewManager(cfg Config, deps Deps) *Manager {
	m := &Manager{
		cfg: cfg, deps: deps, planner: newPlanner(), outcomes: outcomes{},
		Schemas: deps.Schemas, committer: newCommitter(cfg, deps),
		shared:  exec.Shared{Now: deps.Runner.Now, MaxMessage: cfg.MaxMessage},
		clients: map[*Client]struct{}{}, sessions: map[*Session]struct{}{},
	}
	m.types = backend.NewTypes(deps.Runner, deps.Topology, deps.Shards, m.homeIdentifiers, deps.Panics)
	m.resting = rest.NewShards(deps.Runner, deps.ReadCatalogs, deps.Log)
	m.apart = sequences.Apart{}
	m.sequences = sequences.New(deps.Runner, deps.IDs, cfg.QueryWait)
	m.relays = newRelays(m)
	m.Fences = ddl.NewFences(deps.Runner, deps.Schemas.Expire)
	m.ddl = newDDLDeps(deps)
	m.LockWaits = &LockWaits{m: m}
	m.Pools = sqlpool.New(cfg.Config, sqlpool.Deps[*Session]{
		Loop: deps.Runner.Loop, Shards: deps.Shards, Password: deps.Password, Attach: m.attach, Log: deps.Log,
	})
	m.Replicas = replicas.New(cfg.Config, replicas.Deps{
		Runner: deps.Runner, Shards: deps.Shards, Types: m.types, Password: deps.Password, Log: deps.Log,
	})
	return m
}

// RenewSessions has each session, on a shard or on a replica, replaced as soon as no client uses it.
func (m *Manager) RenewSessions() {
	m.Pools.Renew()
	m.Replicas.RenewSessions()
}

// Sessions iterates over the sessions whose connections are open.
func (m *Manager) Sessions(yield func(*Session) bool) {
	for s := range m.sessions {
		if !yield(s) {
			return
		}
	}
}

// TopologyChanged has each open transaction looked at, since its rows may have left its shard.
func (m *Manager) TopologyChanged() {
	for s := range m.sessions {
		if c := s.client; c != nil && c.tx != nil {
			c.task.Wake()
		}
	}
}

func (m *Manager) attach(shard, user string, server *pgpool.ClientSession) *Session {
	s := &Session{m: m, User: user, Connected: m.now()}
	s.Backend = backend.New(m.deps.Runner, m.types, shard, server, (*listener)(s))
	s.sequences = m.sequences.Session(s.Backend, user, pooledSession{s})
	m.sessions[s] = struct{}{}
	return s
}

// later runs fn on the loop. Any goroutine.
func (m *Manager) later(fn func()) { m.deps.Runner.Submit(fn) }

func (m *Manager) now() time.Time { return m.deps.Runner.Now() }

func (m *Manager) topology() *topology.Topology { return m.deps.Topology.Current() }

func (m *Manager) reloadSchemaInTime(context.Context) error { return m.loadInTime(m.Schemas.Reload) }

// loadInTime is for a transaction that may hold locks, which a silent shard must not prolong. The load goes on after
// the time limit, so that one which is only slow serves the next attempt. It is called off the loop.
func (m *Manager) loadInTime(load func(context.Context) error) error {
	done := make(chan error, 1)
	m.deps.Runner.Go(func(ctx context.Context) { done <- load(ctx) })
	select {
	case err := <-done:
		return err
	case <-time.After(schemaWait):
		return sqlerr.Refuse(sqlerr.ConnectionFailure, "Repeat the transaction.",
			"the home shard has not described its tables within %v", schemaWait)
	}
}
