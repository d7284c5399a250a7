package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ringside/sidecar/topology"
)

var errCatalogEmpty = errors.New("the catalog has no topology")

// Lacks reports whether a catalog that holds stored has lost t, which was committed before stored was read.
func Lacks(stored, t *topology.Topology) bool {
	return stored.Epoch < t.Epoch || stored.Epoch == t.Epoch && stored.Digest() != t.Digest()
}

// WentBack reports whether the catalog lacked this sidecar's topology at the last read.
func (c *Catalog) WentBack() bool { return c.wentBack.Load() }

// Stored is Load for a caller to whom an empty catalog is an error.
func (c *Catalog) Stored(ctx context.Context, known *topology.Topology) (*topology.Topology, error) {
	stored, err := c.Load(ctx, known)
	if err == nil && stored == nil {
		err = errCatalogEmpty
	}
	return stored, err
}

// Confirm returns nil if the catalog holds t or a later topology.
func (c *Catalog) Confirm(ctx context.Context, t *topology.Topology) error {
	stored, err := c.Stored(ctx, t)
	if err == nil && Lacks(stored, t) {
		err = fmt.Errorf("the catalog has gone back from epoch %d to %d", t.Epoch, stored.Epoch)
	}
	return err
}

// Replace is Commit of any later epoch. stored is the catalog's topology, which may be older than this sidecar's.
func (f *Feed) Replace(ctx context.Context, stored, next *topology.Topology) error {
	db, err := f.deps.Catalog.Get(ctx)
	if err != nil {
		return err
	}
	if err := db.Replace(ctx, stored.Epoch, recordOf(next)); err != nil {
		return err
	}
	f.deps.Catalog.wentBack.Store(false)
	f.Publish(next)
	return nil
}

// beyond reports whether a shard of t was heard at a later epoch.
func (h *History) beyond(t *topology.Topology) bool {
	return slices.ContainsFunc(t.Shards, func(s topology.Shard) bool { return h.epoch(s.Name) > t.Epoch })
}
