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

// schemaWait is how long a transaction that holds sessions waits for the schema to load. It also bounds the wait of
// Receive for the event loops.
const schemaWait = 7 * time.Second

// idleSchemaWait is how long a client waits for the schema to load while it has no session, and so holds no lock.
const idleSchemaWait = 30 * time.Second

// Config has the limits of pgwire.Config that concern transactions.
type Config struct {
	// Config has the limits of the pools, such as QueryWait.
	sqlpool.Config
	// MaxMessage is the size limit of one message of a client, in bytes. Here it limits one row of a COPY that the
	// sidecar splits among the shards.
	MaxMessage int
	// MaxStatements is how many prepared statements one client may have. It is also for how many of a client's cursors
	// the sidecar remembers the shard.
	MaxStatements int
	// MaxMemory is how many bytes all clients together may use for messages, parse trees, buffered rows and prepared
	// statements, beyond a small allowance for each client. It must be positive: math.MaxInt stands for no limit.
	MaxMemory int
	// ViewTTL is how long the sidecar relies on a shard's answer that the sidecar's topology is still current.
	ViewTTL time.Duration
	// WriteTimeout limits each statement and each pause of a writing transaction between the sidecar's last checks and
	// its COMMIT. The shard aborts a transaction that exceeds it. 0 selects a default of some seconds.
	WriteTimeout time.Duration
	// LockWait limits the waits for locks that involve several shards: in a suspected but unproved deadlock, and in the
	// deferred checks of a commit on several shards. Raised to at least a second, it also limits the waits for
	// unfinished two-phase commits, those between such commits and consistent readers (barrierLimits), and a
	// statement's retries under a fixed snapshot.
	LockWait time.Duration
	// ConsistentReads keeps every read from seeing half of a commit on several shards. Without it, only
	// transactions above READ COMMITTED have that promise.
	ConsistentReads bool
}

// Deps are the components that transactions use. pgwire.Deps says which of them are optional.
type Deps struct {
	// Runner has the event loop, its clock, and the goroutines for work that must not block the loop.
	Runner *task.Runner
	// Schemas loads and holds the schema, the sidecar's copy of the system catalogs, by which statements are routed.
	// All event loops share it.
	Schemas *schemas.Source
	// Memory limits the bytes that all clients together use for large messages, parse trees, buffered rows and prepared
	// statements.
	Memory *memory.Budget
	// Topology holds the sidecar's present topology.
	Topology *topology.Holder
	// Shards opens sessions on the shards, and knows their health.
	Shards Shards
	// Rows runs commits, and invalidates the cached copies of the rows that they change.
	Rows commit.Rows
	// IDs allocates ids from sequences outside the clients' sessions.
	IDs *ids.Source
	// Keyspaces says which tables have cached rows.
	Keyspaces *keyspace.Set
	// Fingerprints returns, by table name, a text that changes with the definition of each cached table on a shard. A
	// changed text shows that DDL has outdated the table's cached rows.
	Fingerprints func(ctx context.Context, shard string) (map[string]string, error)
	// ReadCatalogs runs a query with one value in a session of the sidecar's own on a shard, and returns that value.
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	// FollowTables updates ringside's catalog for tables that a migration has dropped or renamed. vacated maps their
	// former names to their OIDs on the home shard.
	FollowTables func(ctx context.Context, vacated map[string]uint32) error
	// Broadcast sends a migration's order to block or unblock statements (a ddl.FenceMessage in JSON) to all sidecars,
	// this one included, and waits for those that answer. Each passes it to the function Receive.
	Broadcast func(ctx context.Context, message []byte)
	// Peers finds a client of any sidecar by its process id, and cancels its statement or disconnects it.
	Peers Peers
	// PoisonEarly places write intents, markers that keep a row from being cached, on the rows in guess, which a
	// transaction is expected to change. That saves the commit a round trip. commit then replaces Rows.CommitSQL. lift
	// removes the intents, and is called after commit or in its place. DDL uses PoisonEarly too, to suspend the caching
	// of results. It may be nil.
	PoisonEarly func(ctx context.Context, shard string, guess *origin.Report) (commit EarlyCommit, lift func())
	// EndCatalog invalidates all cached results after DDL. It is nil if no results are cached.
	EndCatalog func(ctx context.Context, r *origin.Report) error
	// Password returns the password with which a user's sessions log in to the shards. ofClients is true if the user's
	// clients give the sidecar that same password.
	Password func(user string) (password string, ofClients bool)
	// Suspect asks the sidecar to read ringside's catalog again, because its topology seems to be outdated.
	Suspect func()
	// AskAll sends an encoded request to the SQL ports of all sidecars, and returns the replies that come in time. A
	// migration uses it to pause new transactions, and to learn whether older ones are still open.
	AskAll movepause.Ask
	// FindDeadlocks requests a search for deadlocks across shards. It does not wait for the search.
	FindDeadlocks func()
	// Altered is called after a transaction that may have run DDL, even one that was rolled back, before its client is
	// told. The SQL port then drops its cached descriptions of statements.
	Altered func()
	// Counts has this event loop's counters of transactions, queries, bytes and retries, for the sidecar's statistics.
	Counts *sqlstats.Counts
	// Load counts the requests for each shard key. It may be nil.
	Load Load
	// Panics reports the panics that are recovered.
	Panics *panics.Reporter
	Log    *slog.Logger
}

// Shards is what transactions need of *origin.Fleet, the sidecar's connections to the shards.
type Shards interface {
	// Shards gives access to the connections that are opened to a shard for clients.
	sqlpool.Shards
	// TypeReader lists a shard's user-defined types, and tells whether a shard is down.
	backend.TypeReader
	// Confirmation returns the record of which topology the named shard has last confirmed, and when it was asked.
	Confirmation(name string) *shard.Confirmation
	// InDoubt reports whether an unfinished two-phase commit has left a prepared transaction on the named shard.
	InDoubt(name string) bool
	// RenewDefaults returns once new sessions get the defaults that roles have on the home shard now, or ctx has ended.
	RenewDefaults(ctx context.Context)
}

// Manager holds what the transactions of all clients of one event loop share.
type Manager struct {
	// Pools has the pooled sessions on the shards.
	Pools *sqlpool.Pools[*Session]
	// Replicas runs reads that have missed the cache of results on the shards' standbys.
	Replicas *replicas.Reader
	// Schemas supplies the schema, the sidecar's copy of the system catalogs, by which statements are routed. Any
	// goroutine may use it.
	Schemas *schemas.Source
	// Fences records which statements are blocked because a migration that is committing changes the tables or
	// functions that they name.
	Fences *ddl.Fences
	// LockWaits watches for clients that may be in a deadlock across shards.
	LockWaits *LockWaits

	// cfg has the size limits and timeouts for transactions and pools.
	cfg Config
	// deps has the components outside this package that transactions use, such as the event loop and the topology.
	deps Deps

	// planner turns SQL texts into plans, and caches them.
	planner *planner
	// moves has the pauses that make transactions wait while rows switch to another shard, or while a migration takes
	// its locks.
	moves movepause.Gate
	// types translates type OIDs between the home shard and the other shards.
	types *backend.Types
	// shared has the caches that package exec keeps for all statements on several shards, such as their plans and the
	// shards on which rows were last found.
	shared exec.Shared
	// outcomes caches for some seconds what servers have answered to logins, SET and SHOW, so that a repetition needs
	// no session.
	outcomes outcomes
	// ddl has the components with which package ddl validates a migration, announces it to all sidecars, and
	// invalidates the cache after it.
	ddl *ddl.Deps
	// committer commits transactions, and invalidates the cached rows that they change.
	committer *commit.Committer
	// plain caches what is known of each fast-path write, one that changes a single table and runs no user-defined
	// code: the checks that it needs, and whether the shards have confirmed that its table allows the fast path.
	plain plain.Writes
	// resting remembers which shards have said that no move of rows is open on them. There a transaction may take one
	// lock that keeps moves from starting, and then need not check for each statement that the shard owns its rows.
	resting *rest.Shards
	// code tells whether the sidecar's copy of the system catalogs has the present functions of each shard.
	code codeVersions
	// apart remembers which sequences have disjoint values on the shards, so that code may use each shard's own copy.
	apart sequences.Apart
	// relays has the sessions that LISTEN for many clients at once.
	relays *listen.Relays
	// sequences is the state that all clients share to allocate ids and to track currval and lastval.
	sequences *sequences.Shared
	// clients is the set of this event loop's clients.
	clients map[*Client]struct{}
	// sessions is the set of open sessions on the shards, whether they are in a pool or in use.
	sessions map[*Session]struct{}
	// spares keeps ended transactions, whose memory new ones reuse.
	spares task.Spares[Transaction]
	// renewedAt is the value of Schemas.ShadowedAt, the time when a new object last hid an older one of the same name,
	// for which the pooled sessions were last replaced. A later value means that the sessions' plans may use a hidden
	// object.
	renewedAt time.Time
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

// TopologyChanged wakes each client whose open transaction holds a session, so that it checks whether its rows have
// left their shard. Call it when the sidecar has a new topology.
func (m *Manager) TopologyChanged() {
	for s := range m.sessions {
		if c := s.client; c != nil && c.tx != nil {
			c.task.Wake()
		}
	}
}

// attach wraps a newly opened connection of user to shard in a Session, and registers it. The pools call it.
func (m *Manager) attach(shard, user string, server *pgpool.ClientSession) *Session {
	s := &Session{m: m, User: user, Connected: m.now()}
	s.Backend = backend.New(m.deps.Runner, m.types, shard, server, (*listener)(s))
	s.sequences = m.sequences.Session(s.Backend, user, pooledSession{s})
	m.sessions[s] = struct{}{}
	return s
}

// later schedules fn on the event loop. Any goroutine may call it.
func (m *Manager) later(fn func()) { m.deps.Runner.Submit(fn) }

// now returns the event loop's clock, which stands still during one turn of the loop.
func (m *Manager) now() time.Time { return m.deps.Runner.Now() }

// topology returns the sidecar's present topology.
func (m *Manager) topology() *topology.Topology { return m.deps.Topology.Current() }

// awaitCatalogs calls wait, which waits for a reading of system catalogs, and fails if that takes longer than limit.
// The reading goes on, so that one which is only slow serves the next attempt. awaitCatalogs must be called off the
// event loop.
func awaitCatalogs(ctx context.Context, limit time.Duration, wait func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := wait(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return sqlerr.Refuse(sqlerr.ConnectionFailure, "Repeat the transaction.",
			"the home shard has not described its tables within %v", limit)
	}
	return err
}
