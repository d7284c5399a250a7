package feed

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

// catalogLink speaks to the catalog in topologies. The catalog may be down when the sidecar starts: it is opened when it can be.
type Catalog struct {
	dsn string
	log *slog.Logger

	mu      sync.Mutex
	open    *catalog.Catalog                // nil: not opened yet
	opened  atomic.Pointer[catalog.Catalog] // open, for who cannot wait for that
	foreign atomic.Pointer[error]           // set while the catalog holds another cluster's topology
	failed  atomic.Pointer[error]           // set while the last attempt to read the topology has failed
}

// NewCatalog returns a Catalog that connects on first use.
func NewCatalog(dsn string, log *slog.Logger) *Catalog { return &Catalog{dsn: dsn, log: log} }

// problem says what keeps this sidecar from using the catalog, as of its last attempt to read it.
func (c *Catalog) Problem() error {
	if err := c.failed.Load(); err != nil {
		return fmt.Errorf("the catalog cannot be asked, so the ring cannot change: %w", *err)
	}
	return c.foreignError()
}

// foreignError says whose the catalog is, if it was another cluster's when it was last read.
func (c *Catalog) foreignError() error {
	if err := c.foreign.Load(); err != nil {
		return *err
	}
	return nil
}

// get returns the catalog, unless it is another cluster's.
func (c *Catalog) Get(ctx context.Context) (*catalog.Catalog, error) {
	if err := c.foreignError(); err != nil {
		return nil, err
	}
	return c.connect(ctx)
}

func (c *Catalog) connect(ctx context.Context) (*catalog.Catalog, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open != nil {
		return c.open, nil
	}
	db, err := catalog.Open(ctx, c.dsn, c.log)
	if err != nil {
		return nil, err
	}
	c.open = db
	c.opened.Store(db)
	return db, nil
}

// door implements origin.Door: the catalog keeps it. While the catalog cannot be asked, or is not open yet, the door is not guarded.
func (c *Catalog) Admit(ctx context.Context, name string, width int) (leave func(), ok bool) {
	db := c.opened.Load()
	if db == nil || c.foreignError() != nil {
		return nil, true
	}
	leave, err := db.Enter(ctx, name, width)
	return leave, err == nil || ctx.Err() == nil
}

func (c *Catalog) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open != nil {
		c.opened.Store(nil)
		c.open.Close()
		c.open = nil
	}
}

// load returns the catalog's topology, nil when it has none yet. known, which may be nil, is one of a little earlier:
// the error says so if the catalog's is of another cluster.
func (c *Catalog) Load(ctx context.Context, known *topology.Topology) (*topology.Topology, error) {
	record, found, err := c.read(ctx)
	if err != nil || !found {
		return nil, err
	}
	t, err := decodeRecord(record, known)
	if err == nil && known != nil && !known.Identity().SameCluster(t.Identity()) {
		err := fmt.Errorf("the catalog is that of %v, and this sidecar is of %v: mend catalog.dsn or, to join that cluster, "+
			"delete the file topology in data_dir and restart", t.Identity(), known.Identity())
		c.foreign.Store(&err)
		return nil, err
	}
	c.foreign.Store(nil)
	return t, err
}

// read returns the catalog's record, and notes whether the catalog could be asked.
func (c *Catalog) read(ctx context.Context) (record catalog.Record, found bool, err error) {
	within, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	db, err := c.connect(within)
	if err == nil {
		record, found, err = db.Load(within)
	}
	if failure := err; failure == nil {
		c.failed.Store(nil)
	} else if ctx.Err() == nil { // a caller that gives up shows nothing of the catalog
		c.failed.Store(&failure)
	}
	return record, found, err
}

// decodeRecord returns known if that is what the record holds.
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

// create offers t as the cluster's first topology and returns the one that was first.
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

// swap replaces from by to. The error is catalog.ErrConflict when somebody else was quicker. What is to be stored is made before the time begins to count,
// and the catalog has all of its own time: a change that comes too late because the machine is busy would be tried again, and be too late again.
func (c *Catalog) swap(ctx context.Context, driver uint64, from, to *topology.Topology) error {
	next := recordOf(to)
	opening, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	// The epoch alone decides the swap, and another cluster's catalog may have the same one.
	if _, err := c.Load(ctx, from); err != nil {
		return err
	}
	db, err := c.Get(opening)
	if err != nil {
		return err
	}
	return db.CompareAndSwapAs(ctx, driver, from.Epoch, next)
}
