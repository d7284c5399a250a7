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

// Config holds the options of cached results.
type Config struct {
	// VerifyRate is the most hits per second that a Cache also runs on the shards, to compare the answers. Zero turns
	// that off.
	VerifyRate int
	// ConsistentReads is true if a statement that this sidecar runs on several shards never sees a transaction as
	// committed on only some of them. Its results then get other cache keys than those of sidecars without that
	// guarantee.
	ConsistentReads bool
}

// Services are the parts of the sidecar that cached results use. Any goroutine may call them.
type Services struct {
	// Shards could read the shards' system catalogs, but is not used: the type Catalogs reads them through the
	// sidecar's watcher.
	Shards Shards
	// Degraded reports whether writes that reach the shard without passing through a sidecar may be noticed late,
	// because the shard's WAL reader is absent or lags.
	Degraded func(shard string) bool
	// Memory returns the bytes that the named cache server uses, or 0 if that is not known yet, and its memory limit.
	// The limit is its maxmemory in bytes, 0 if it has none, or resultcache.EvictsFreely.
	Memory func(server string) (used, limit int64)
	// HasOlderPeer reports whether another sidecar with the SQL port computes the cache keys of results as release
	// 0.3.0 does, so that this sidecar must do the same to share its results. It may be nil, which stands for false.
	HasOlderPeer func() bool
	// EndCatalog invalidates all cached results, by invalidating the catalog token, a cache entry on which they all
	// depend. It blocks.
	EndCatalog func(ctx context.Context) error
	// Usage counts each cached table's hits and misses, which decide when its caching is paused, and by which columns'
	// values its results are invalidated.
	Usage *tabletoken.Usage
	// ReplicaReads is true if the shards' standbys may run the statements that miss, and some that skip the cache (see
	// Read.Premises).
	ReplicaReads bool
}

// Shards reads the system catalogs of a shard. *origin.Fleet implements it.
type Shards interface {
	// CatalogStamp returns a short text that changes whenever the shard's system catalogs do.
	CatalogStamp(ctx context.Context, shard string) (string, error)
	// ResultCatalog returns, in encoded form, the parts of the shard's system catalogs that cached results need. stamp
	// is a short text that identifies this state of the catalogs, and changes whenever they do.
	ResultCatalog(ctx context.Context, shard string) (stamp string, catalog []byte, err error)
}

// Deps are the parts of the SQL port that a Cache uses.
type Deps struct {
	// Services are the dependencies that any goroutine may call, such as the function that invalidates all results.
	Services
	// Runner runs the tasks and timers of the Cache's event loop.
	Runner *task.Runner
	// Topology holds the cluster's current topology.
	Topology *topology.Holder
	// NewLink returns a link, which sends the requests for the given Lookup to the cache servers and writes their
	// outcome into it. The link calls the given function each time one of its methods Find, Claim and Poll has its
	// outcome.
	NewLink func(*resultcache.Lookup, func()) resultcache.Link
	// Budget limits how much is stored on each cache server, and for how long. All event loops share it.
	Budget *resultcache.Budget
	// Catalogs builds the snapshots of the system catalogs, which tell whether a statement is cacheable. All event
	// loops share it.
	Catalogs *Catalogs
	// RenewSessions makes the pools replace each session as soon as no client uses it. The Cache calls it when it first
	// has the system catalogs, and whenever the default settings of a role or of the database may have changed.
	RenewSessions func()
	// Counts holds the event loop's counters of hits, misses and faults.
	Counts *sqlstats.Counts
	// Panics recovers and reports a panic during a background check of the system catalogs.
	Panics *panics.Reporter
	Log    *slog.Logger
}

// Cache holds the state that the lookups of all clients on one event loop share.
type Cache struct {
	// cfg has the cache's settings.
	cfg Config
	// deps are the other parts of the sidecar that the cache uses.
	deps Deps

	// snapshots keeps this loop's current snapshot of the system catalogs for each scope: the home shard alone, or all
	// shards. The index is the scope.
	snapshots [scopes]*snapshots
	// profileLoads tracks the queries in progress by which this loop's clients read a profile, a role's effective
	// settings, from the home shard. It maps the profile's entry to its load, for which the loop's other clients can
	// wait.
	profileLoads map[*profileEntry]*sharedLoad
	// verifier compares a sample of the hits with the shards' answers.
	verifier verifier
	// narrowed keeps the comma-separated lists of column names for Answer.Narrowed, so that a lookup need not allocate
	// one.
	narrowed joinedLists
}

// New returns the Cache of one event loop. It asks no server before the first lookup.
func New(cfg Config, deps Deps) *Cache {
	c := &Cache{cfg: cfg, deps: deps, profileLoads: map[*profileEntry]*sharedLoad{}}
	c.verifier.cache = c
	for of := range scopes {
		c.snapshots[of] = newSnapshots(&c.deps, of)
	}
	return c
}

// EndCatalog invalidates all cached results and statement descriptions, by invalidating the catalog token, a cache
// entry on which they all depend. It blocks, so do not call it on the event loop.
func (c *Cache) EndCatalog(ctx context.Context) error { return c.deps.EndCatalog(ctx) }

// admitToken implements resultcache.Lookup.Admit. It takes room from the named cache server's budget for one more token
// of a value, the cache entry by which a write invalidates the results for one value of a column. It sets that token's
// lifetime in r.lookup. It returns why there is no room, or "".
func (r *Read) admitToken(server string) (refusal string) {
	c := r.cache
	r.lookup.ValueLife, refusal = c.deps.Budget.TakeToken(c.deps.Runner.Now(), c.server(server))
	return refusal
}

// server returns the named cache server's memory use and limit, and the number of cache servers. Deps.Budget decides
// from these how much may be stored on that server.
func (c *Cache) server(name string) resultcache.Server {
	s := resultcache.Server{Name: name, Among: len(c.deps.Topology.Current().Caches)}
	s.Used, s.Limit = c.deps.Memory(name)
	return s
}

// shareWait is how long after its start a load may keep other statements waiting.
const shareWait = time.Second

// sharedLoad is a load that is carried out once, while other tasks of the same event loop wait for it to end.
type sharedLoad struct {
	// began is when the read in progress, of the system catalogs or of a role's settings, started. It is zero if none
	// is in progress.
	began time.Time
	// waiters are the suspended tasks to wake when the read in progress, of the system catalogs or of a role's
	// settings, ends.
	waiters []*task.Task
}

// running reports whether the read that s tracks, of the system catalogs or of a role's settings, is in progress.
func (s *sharedLoad) running() bool { return !s.began.IsZero() }

// await suspends t until the read in progress, of the system catalogs or of a role's settings, has ended or has run for
// shareWait, or until t is interrupted. It returns at once if no read is in progress.
func (s *sharedLoad) await(t *task.Task, now time.Time) {
	began := s.began
	if left := shareWait - now.Sub(began); s.running() && left > 0 {
		s.waiters = append(s.waiters, t)
		t.WaitAtMost(left, func() bool { return s.began != began || t.Interrupted() != nil })
	}
}

// end marks the read in progress, of the system catalogs or of a role's settings, as finished, and wakes the tasks that
// wait for it.
func (s *sharedLoad) end() {
	waiters := s.waiters
	*s = sharedLoad{}
	for _, t := range waiters {
		t.Wake()
	}
}
