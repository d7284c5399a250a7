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

// errNotSpread is for a change that another sidecar may still displace without knowing of it.
var ErrNotSpread = errors.New("the change is made here, but not all sidecars have it yet, and one that changes the ring too may displace it: look at the ring before you try again")

// change makes the next topology, or refuses.
type change func(t *topology.Topology) (*topology.Topology, error)

// commit makes the change of whatever topology counts, and sees to it that it stays.
func (c *Caches) commit(ctx context.Context, want admin.Change, next change) (*topology.Topology, error) {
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
			return nil, fmt.Errorf("the catalog did not take the change, or did not say so (look at the ring before you try again): %w", err)
		}
		if c.Feed.Catalog() != nil {
			return to, nil
		}
		all := c.awaitAgreement(ctx)
		if to = c.Topology.Current(); !applied(to, want) {
			continue // displaced
		}
		if !all {
			return nil, ErrNotSpread
		}
		return to, nil
	}
	return nil, errors.New("the ring is being changed by others again and again: try again")
}

// spread waits until all sidecars that can be heard have the same topology, for a while, and reports whether they have. Where there is no
// catalog, only then it is known whether another one of the same epoch has displaced the change: whatever they make next begins with it.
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

// holds reports whether t is as a change wanted it.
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
		return i >= 0 && string(cmp.Or(t.Caches[i].PlainKeys, topology.Auto)) == want.PlainKeys
	case admin.RemoveCache:
		return i < 0 || t.Caches[i].Leaving
	case admin.AdoptKeys:
		return t.Unadopted()
	case admin.UpgradeCluster:
		return t.Format() == topology.NewestFormat
	}
	return true // what it asked for may be over already
}
