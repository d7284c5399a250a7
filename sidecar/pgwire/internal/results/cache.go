package results

import (
	"context"
	"log/slog"
	"time"

	"ringside/internal/panics"
	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// Config has the limits of cached results.
type Config struct {
	VerifyRate int // hits a second that are compared with the shards; 0: none
	// ConsistentReads keeps the results apart from those of sidecars whose statements may see half of a transaction.
	ConsistentReads bool
}

// Services are the parts of the sidecar that cached results use. Any goroutine may call them.
type Services struct {
	Shards Shards // not used: Catalogs has the sidecar's watcher
	// Degraded reports whether direct writes on a shard may be noticed late.
	Degraded func(shard string) bool
	// Memory returns the bytes that a cache server uses, and its limit, as resultcache.Server has them.
	Memory func(server string) (used, limit int64)
	// HasOlderPeer reports whether a sidecar of a released build has the SQL port. It may be nil.
	HasOlderPeer func() bool
	// EndCatalog ends the token of the catalogs.
	EndCatalog func(ctx context.Context) error
	Usage      *tabletoken.Usage
	// ReplicaReads lets the shards' replicas run the statements that miss.
	ReplicaReads bool
}

// Shards reads the system catalogs of a shard. *origin.Fleet is one.
type Shards interface {
	CatalogStamp(ctx context.Context, shard string) (string, error)
	ResultCatalog(ctx context.Context, shard string) (stamp string, catalog []byte, err error)
}

// Deps are the parts of the SQL port that a Cache uses.
type Deps struct {
	Services
	Runner   *task.Runner
	Topology *topology.Holder
	NewLink  func(*resultcache.Lookup, func()) resultcache.Link
	Budget   *resultcache.Budget // of all event loops
	Catalogs *Catalogs           // likewise
	// RenewSessions has each session replaced as soon as no client uses it.
	RenewSessions func()
	Counts        *sqlstats.Counts
	Panics        *panics.Reporter
	Log           *slog.Logger
}

// Cache is what the reads of all clients share.
type Cache struct {
	cfg  Config
	deps Deps

	snapshots [scopes]*snapshots
	asking    map[*profileEntry]*shared // the profiles that a client of this loop is reading
	verifier  verifier
	narrowed  lists
}

// New returns a Cache that has read nothing. It asks no server before the first lookup.
func New(cfg Config, deps Deps) *Cache {
	c := &Cache{cfg: cfg, deps: deps, asking: map[*profileEntry]*shared{}}
	c.verifier.cache = c
	for of := range scopes {
		c.snapshots[of] = newSnapshots(&c.deps, of)
	}
	return c
}

// EndCatalog ends all results and descriptions. It blocks, so it is not for the loop.
func (c *Cache) EndCatalog(ctx context.Context) error { return c.deps.EndCatalog(ctx) }

// admitToken is resultcache.Lookup.Admit.
func (r *Read) admitToken(server string) (refusal string) {
	c := r.cache
	r.lookup.ValueLife, refusal = c.deps.Budget.TakeToken(c.deps.Runner.Now(), c.server(server))
	return refusal
}

// server returns what the budget goes by for the cache server of that name.
func (c *Cache) server(name string) resultcache.Server {
	s := resultcache.Server{Name: name, Among: len(c.deps.Topology.Current().Caches)}
	s.Used, s.Limit = c.deps.Memory(name)
	return s
}

// shareWait is how long after its start a load may keep other statements waiting.
const shareWait = time.Second

// shared is a load that one party carries out and that tasks wait for.
type shared struct {
	began   time.Time // zero: none is under way
	waiters []*task.Task
}

func (s *shared) running() bool { return !s.began.IsZero() }

// await returns when the load has ended or has taken shareWait, or when the task is interrupted.
func (s *shared) await(t *task.Task, now time.Time) {
	began := s.began
	if left := shareWait - now.Sub(began); s.running() && left > 0 {
		s.waiters = append(s.waiters, t)
		t.WaitAtMost(left, func() bool { return s.began != began || t.Interrupted() != nil })
	}
}

func (s *shared) end() {
	waiters := s.waiters
	*s = shared{}
	for _, t := range waiters {
		t.Wake()
	}
}
