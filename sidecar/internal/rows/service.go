package rows

import (
	"sync/atomic"
	"time"

	"ringside/internal/tabletoken"
	"ringside/internal/unique"
)

// Config is what a Service needs beside its Backend.
type Config struct {
	// PhaseTimeout is how long a request that a shard refused waits for a change that may let it through. It should be
	// a little longer than a shard stays in one phase.
	PhaseTimeout time.Duration
	// Degraded reports whether changes on a shard may be noticed late, so that its rows are cached only briefly.
	Degraded func(shard string) bool
	// Outbox completes the writes whose copies cannot be deleted. If it is nil, such writes are refused.
	Outbox *Outbox
	// Heat counts the rows that go to the shards. It may be nil.
	Heat *Heat
	// Usage counts the commits of cached tables. It may be nil.
	Usage *tabletoken.Usage
	// Flusher invalidates for SQL transactions and cascades whose keys are not known.
	Flusher *Flusher
	// Resolver deletes the decisions of two-phase commits. Only CommitBranches needs it.
	Resolver *Resolver
	// Unique checks writes against the rows of other shards. If it is nil, each shard's own indexes are all.
	Unique *unique.Cluster
	// NearNoWait reports whether writes are acknowledged without waiting for the near cache's lease. It may be nil.
	NearNoWait func() bool
}

// Service reads and writes rows, and retries when the ring or the shard map changes under a request. Safe for
// concurrent use.
type Service struct {
	*Backend
	cfg      Config
	cutOvers *cutOvers
	probed   probedWrites
	sql      atomic.Pointer[sqlTables] // the last result of sqlTables
}

// mapRetry is how often a request is repeated that a shard refused as not its own, while the map stays the same.
const mapRetry = 100 * time.Millisecond

// New returns a Service. It does no I/O.
func New(b *Backend, cfg Config) *Service {
	return &Service{Backend: b, cfg: cfg, cutOvers: newCutOvers(b.Fleet)}
}
