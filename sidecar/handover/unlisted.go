package handover

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// This file finds the keys of a hand-over by their ownership, where a ledger may not list them all: its server may have
// evicted it, or had no room for it.

// discard deletes all copies from a destination, while its claim holds token.
func (d *driver) discard(ctx context.Context, t *topology.Topology, to *destination, token string) error {
	if err := to.discardListed(ctx, token); err != nil {
		return err
	}
	e, err := d.c.evictionOf(ctx, t, to.name, to.client)
	if err != nil || !e.evicts() {
		return err
	}
	copies := to.client
	if to.db > 0 {
		// Keys that are left in a whole database stop the next move, and are never served. So they are deleted only if
		// the ledger is likely to have missed them.
		if e.evicted == 0 {
			return nil
		}
		if copies, err = d.c.openDatabase(to.name, t.Caches[t.CacheIndex(to.name)].RunID, to.db); err != nil {
			return err
		}
		defer copies.Close()
	}
	return d.c.removeUnlisted(ctx, d.h, to, token, e.freely, func(remove removal) error {
		return d.eachCopy(ctx, t, to, copies, func(keys []string) error {
			return d.c.whenCurrent(ctx, func() error { _, err := remove(keys); return err })
		})
	})
}

// eachCopy goes through the keys on a destination that the hand-over gives to it, at the driver's pace. copies is a
// client of its database. No page is empty.
func (d *driver) eachCopy(
	ctx context.Context, t *topology.Topology, to *destination, copies *redis.Client, visit func(keys []string) error,
) error {
	placer := newPlacer(t)
	return serverError(to.name, cache.EachPage(ctx, copies, "", func(names []string) (bool, error) {
		if !d.pace.wait(ctx, scanShare*float64(len(names))) {
			return false, context.Cause(ctx)
		}
		keys := slices.DeleteFunc(names, func(key string) bool { return placer.newOwner(d.h, to.db, key) != to.name })
		if len(keys) == 0 {
			return true, nil
		}
		return true, visit(keys)
	}))
}

// receipt says which keys of a hand-over that has switched may be deleted from its source.
type receipt struct {
	to *destination
	// all of them may: both servers evict freely, so the ledger need not be complete.
	all bool
	// evictable: the destination may evict the ledger.
	evictable bool
}

func (d *driver) receiptOf(
	ctx context.Context, t *topology.Topology, from *redis.Client, to *destination,
) (receipt, error) {
	destination, err := d.c.evictionOf(ctx, t, to.name, to.client)
	if err != nil || !destination.evicts() {
		return receipt{to: to}, err
	}
	source, err := d.c.evictionOf(ctx, t, d.h.From, from)
	return receipt{to: to, all: source.freely, evictable: destination.anyKey}, err
}

// covers returns those of the keys that have arrived, and the others. If the ledger was evicted after the seal, all
// have arrived: the seal says so, and what stayed on the source would come back with its vnode.
func (r receipt) covers(ctx context.Context, keys []string) (yes, no []string, err error) {
	if r.all {
		return keys, nil, nil
	}
	if yes, no, err = r.to.listed(ctx, keys); err != nil || len(no) == 0 || !r.evictable {
		return yes, no, err
	}
	if evicted, err := r.to.ledgerEvicted(ctx); err != nil || !evicted {
		return yes, no, err
	}
	return keys, nil, nil
}
