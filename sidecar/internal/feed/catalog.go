package feed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/finding"
	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

// Catalog reads and writes topologies in the cluster's catalog. It connects on first use, because the catalog may be
// down when the sidecar starts. Safe for concurrent use.
type Catalog struct {
	log *slog.Logger

	connecting chan struct{}                   // holds a value while a caller connects
	opened     atomic.Pointer[catalog.Catalog] // nil until connected; written under mu

	mu      sync.Mutex // guards the following
	dsn     string
	version int                              // rises when a connection under way is of no use any more
	retired map[*catalog.Catalog]*time.Timer // of earlier DSNs, until their calls have ended

	foreign atomic.Pointer[finding.Finding] // set while the catalog holds another cluster's topology
	failed  atomic.Pointer[failure]         // set while the last read of the topology has failed

	wentBack  atomic.Bool           // see WentBack
	suspended atomic.Pointer[error] // see Suspend
}

// failure is a run of failed reads.
type failure struct {
	last  error
	since time.Time
}

// NewCatalog returns a Catalog that connects on first use.
func NewCatalog(dsn string, log *slog.Logger) *Catalog {
	return &Catalog{
		dsn: dsn, log: log, connecting: make(chan struct{}, 1), retired: map[*catalog.Catalog]*time.Timer{},
	}
}

// DSN returns the connection string in use.
func (c *Catalog) DSN() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dsn
}

// SetDSN makes later calls connect by dsn. What Get has returned before stays usable for the time of one call.
func (c *Catalog) SetDSN(dsn string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dsn = dsn
	c.version++
	if old := c.opened.Swap(nil); old != nil {
		c.retired[old] = time.AfterFunc(catalog.Timeout, func() {
			old.Close()
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.retired, old)
		})
	}
}

// Failure returns why this sidecar's last read of the catalog has failed, or nil.
func (c *Catalog) Failure() error {
	if f := c.failed.Load(); f != nil {
		return f.last
	}
	return nil
}

// FailingFor returns for how long all reads of the catalog have failed; 0 if the last one has not.
func (c *Catalog) FailingFor() time.Duration {
	if f := c.failed.Load(); f != nil {
		return time.Since(f.since)
	}
	return 0
}

// Foreign reports a catalog that belonged to another cluster at the last read.
func (c *Catalog) Foreign() finding.Finding {
	if foreign := c.foreign.Load(); foreign != nil {
		return *foreign
	}
	return finding.Finding{}
}

// Get returns the connected catalog. It fails if the last read showed that the catalog belongs to another cluster.
func (c *Catalog) Get(ctx context.Context) (*catalog.Catalog, error) {
	if foreign := c.Foreign(); !foreign.IsZero() {
		return nil, errors.New(foreign.String())
	}
	return c.connect(ctx)
}

// Suspend makes every use of the catalog fail with cause, until Feed.Resume. It is for a database that has not been
// checked yet, and may be a copy. Meanwhile the feed saves no topology, since a saved one counts as proof of
// membership.
func (c *Catalog) Suspend(cause error) {
	c.suspended.Store(&cause)
	c.noteFailure(cause)
}

func (c *Catalog) noteFailure(err error) {
	c.failed.Store(&failure{last: err, since: time.Now().Add(-c.FailingFor())})
}

func (c *Catalog) connect(ctx context.Context) (*catalog.Catalog, error) {
	if cause := c.suspended.Load(); cause != nil {
		return nil, *cause
	}
	if db := c.opened.Load(); db != nil {
		return db, nil
	}
	select {
	case c.connecting <- struct{}{}:
		defer func() { <-c.connecting }()
	case <-ctx.Done():
		return nil, fmt.Errorf("catalog: connect: %w: %w", catalog.ErrUnavailable, ctx.Err())
	}
	for {
		if db := c.opened.Load(); db != nil {
			return db, nil
		}
		c.mu.Lock()
		dsn, version := c.dsn, c.version
		c.mu.Unlock()
		db, err := catalog.Open(ctx, dsn, c.log)
		if err != nil {
			return nil, err
		}
		c.mu.Lock()
		wanted := version == c.version && c.opened.CompareAndSwap(nil, db)
		c.mu.Unlock()
		if !wanted {
			db.Close()
		}
	}
}

// Admit implements origin.Door, the cluster-wide connect semaphore, with locks in the catalog. It gives no permit, and
// leaves the pace to the caller, while the catalog is not connected, is unreachable or slow, is behind a transaction
// pooler, or belongs to another cluster.
func (c *Catalog) Admit(ctx context.Context, name string, width int) (release func(), ok bool) {
	db := c.opened.Load()
	if db == nil || !c.Foreign().IsZero() || c.suspended.Load() != nil {
		return nil, true
	}
	release, err := db.Enter(ctx, name, width)
	return release, err == nil || ctx.Err() == nil
}

// Close closes the connections to the catalog.
func (c *Catalog) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if db := c.opened.Swap(nil); db != nil {
		db.Close()
	}
	for old, timer := range c.retired {
		timer.Stop()
		old.Close()
	}
}

// Load returns the catalog's topology, or nil if it has none yet. known is a recent topology of this sidecar, or nil;
// if the catalog's topology belongs to another cluster than known, Load fails.
func (c *Catalog) Load(ctx context.Context, known *topology.Topology) (*topology.Topology, error) {
	record, found, err := c.read(ctx, known)
	if err != nil || !found {
		return nil, err
	}
	t, err := decodeRecord(record, known)
	if err == nil && known != nil && !known.Identity().SameCluster(t.Identity()) {
		foreign := finding.Newf("the catalog is that of %v, and this sidecar is of %v", t.Identity(), known.Identity())
		foreign.Fix = "fix catalog.dsn or, to join that cluster, delete the file topology in data_dir and restart. " +
			"If a dump has replaced the database, stop its sidecars and run `ringside cluster fork`"
		c.foreign.Store(&foreign)
		return nil, errors.New(foreign.String())
	}
	c.foreign.Store(nil)
	c.wentBack.Store(err == nil && known != nil && Lacks(t, known))
	return t, err
}

// read returns the catalog's record, without its body if that is known, and keeps a failure for Failure.
func (c *Catalog) read(ctx context.Context, known *topology.Topology) (record catalog.Record, found bool, err error) {
	var epoch uint64
	var digest string
	if known != nil {
		epoch, digest = known.Epoch, known.Digest().String()
	}
	readCtx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	db, err := c.connect(readCtx)
	if err == nil {
		record, found, err = db.LoadUnless(readCtx, epoch, digest)
	}
	if err == nil {
		c.failed.Store(nil)
	} else if ctx.Err() == nil { // a cancelled read says nothing about the catalog
		c.noteFailure(err)
	}
	return record, found, err
}

// decodeRecord decodes and checks a record. It returns known itself if the record holds that topology.
func decodeRecord(r catalog.Record, known *topology.Topology) (*topology.Topology, error) {
	if known != nil && known.Epoch == r.Epoch && known.Digest().String() == r.Digest {
		return known, nil
	}
	t, err := topology.Decode(r.Body, known)
	if err != nil {
		return nil, fmt.Errorf("the catalog's topology (epoch %d): %w", r.Epoch, err)
	}
	if t.Epoch != r.Epoch || t.Digest().String() != r.Digest {
		return nil, fmt.Errorf("the catalog's topology is %d/%s, its record says %d/%s", t.Epoch, t.Digest(), r.Epoch, r.Digest)
	}
	return t, nil
}

func recordOf(t *topology.Topology) catalog.Record {
	return catalog.Record{Epoch: t.Epoch, Digest: t.Digest().String(), Body: t.Encode()}
}

// Create stores t as the cluster's first topology, unless the catalog already has one, and returns the stored one.
func (c *Catalog) Create(ctx context.Context, t *topology.Topology) (*topology.Topology, error) {
	first := recordOf(t)
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	db, err := c.Get(ctx)
	if err != nil {
		return nil, err
	}
	record, _, err := db.Create(ctx, first)
	if err != nil {
		return nil, err
	}
	return decodeRecord(record, t)
}

// swap replaces the topology from by to. It returns catalog.ErrConflict if another sidecar has replaced from first.
//
// Encoding happens before any timeout starts, and the compare-and-swap has the catalog's full timeout to itself.
// Otherwise a change that timed out on a busy machine would be retried, and time out again.
func (c *Catalog) swap(ctx context.Context, driver uint64, from, to *topology.Topology) error {
	next := recordOf(to)
	openCtx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	// The swap compares only epochs, and another cluster's catalog may be at the same one, so check the identity first.
	if _, err := c.Load(ctx, from); err != nil {
		return err
	}
	db, err := c.Get(openCtx)
	if err != nil {
		return err
	}
	return db.CompareAndSwapAs(ctx, driver, from.Epoch, next)
}
