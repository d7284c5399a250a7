package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// agreementTimeout is how long a change may take to spread by gossip. Gossip drops a sidecar that just died by then.
const agreementTimeout = 8 * time.Second

// ErrNotSpread reports a change that has not reached all sidecars, so a concurrent change may still displace it.
var ErrNotSpread = errors.New("the change is made here, but not all sidecars have it yet, " +
	"and one that changes the ring too may displace it: look at the ring before you try again")

// change returns the successor of t, t itself if there is nothing to do, or a refusal.
type change func(t *topology.Topology) (*topology.Topology, error)

// commit is commitUntil for a change that applied can recognize.
func (c *Caches) commit(ctx context.Context, want admin.Change, next change) (*topology.Topology, error) {
	return c.commitUntil(ctx, next, func(t *topology.Topology) bool { return applied(t, want) })
}

// commitUntil applies next to the current topology and commits the result, starting over after a conflict. Without a
// catalog it also waits for the change to spread, and starts over unless it has stayed in the agreed topology.
func (c *Caches) commitUntil(
	ctx context.Context, next change, stayed func(*topology.Topology) bool,
) (*topology.Topology, error) {
	for range feed.CommitTries {
		t := c.Topology.Current()
		to, err := next(t)
		if err != nil {
			return nil, err
		}
		if to != t {
			err = c.Feed.Commit(ctx, t, to)
		}
		_, refused := errors.AsType[*topology.Refusal](err)
		switch {
		case errors.Is(err, catalog.ErrConflict):
			continue
		case refused:
			return nil, err
		case err != nil:
			return nil, fmt.Errorf(
				"the catalog did not take the change, or did not say so (look at the ring before you try again): %w", err)
		}
		if c.Feed.Catalog() != nil {
			return to, nil
		}
		agreed := c.awaitAgreement(ctx)
		if to = c.Topology.Current(); !stayed(to) {
			continue // displaced
		}
		if !agreed {
			return nil, ErrNotSpread
		}
		return to, nil
	}
	return nil, errors.New("the ring is being changed by others again and again: try again")
}

// awaitAgreement waits at most agreementTimeout until all reachable sidecars have the same topology, and reports
// whether they do. Without a catalog, only that shows whether another topology of the same epoch has displaced a
// change, because every later change builds on the agreed one.
func (c *Caches) awaitAgreement(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, agreementTimeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for !c.Unanimous() {
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
	return true
}

// applied reports whether t contains the requested change.
func applied(t *topology.Topology, want admin.Change) bool {
	i := t.CacheIndex(want.Name)
	switch want.Verb {
	case admin.AddCache:
		return i >= 0 && t.Caches[i].Addr == want.Addr
	case admin.DrainCache:
		return i < 0 || t.Caches[i].State == topology.Draining
	case admin.WeighCache:
		return i >= 0 && int64(t.Caches[i].Weight) == want.Weight
	case admin.SetCache:
		if want.Addr != "" {
			return i >= 0 && t.Caches[i].Addr == want.Addr
		}
		return i >= 0 && string(cmp.Or(t.Caches[i].PlainKeys, topology.Auto)) == want.PlainKeys
	case admin.RemoveCache:
		return i < 0 || t.Caches[i].Leaving
	case admin.MoveDatabase, admin.SpreadDatabase:
		return admin.DatabaseIn(t, want.Database).Server == want.Name
	case admin.AdoptKeys:
		return t.Unadopted()
	case admin.UpgradeCluster:
		return t.Format() == topology.NewestFormat
	}
	return true // the change may already be complete
}
