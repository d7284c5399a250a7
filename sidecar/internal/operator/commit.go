package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// agreementTimeout is how long a change may take to spread by gossip. Gossip drops a sidecar that just died by then.
const agreementTimeout = 8 * time.Second

// ErrNotSpread reports a change that has not reached all sidecars, so a concurrent change may still displace it.
var ErrNotSpread = errors.New("the change is made here, but not all sidecars have it yet, " +
	"and one that changes the ring too may displace it: look at the ring before you try again")

// commit is commitUntil for a change that applied can recognize.
func (c *Caches) commit(ctx context.Context, want admin.Change, next feed.Change) (*topology.Topology, error) {
	return c.commitUntil(ctx, next, func(t *topology.Topology) bool { return applied(t, want) })
}

// commitUntil updates the topology. Without a catalog it also waits for the change to spread, and starts over unless it
// has stayed in the agreed topology.
func (c *Caches) commitUntil(
	ctx context.Context, next feed.Change, stayed func(*topology.Topology) bool,
) (*topology.Topology, error) {
	for range feed.CommitTries {
		to, err := c.Feed.Update(ctx, next)
		if _, unknown := errors.AsType[feed.CommitError](err); unknown {
			return nil, fmt.Errorf(
				"the catalog did not take the change, or did not say so (look at the ring before you try again): %w", err)
		}
		if err != nil || c.Feed.Catalog() != nil {
			return to, err
		}
		spreading, cancel := context.WithTimeout(ctx, agreementTimeout)
		_, err = feed.AwaitAgreed(spreading, c.Topology, c.Unanimous)
		cancel()
		if to = c.Topology.Current(); !stayed(to) {
			continue // displaced
		}
		if err != nil {
			return nil, ErrNotSpread
		}
		return to, nil
	}
	return nil, feed.ErrContended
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
