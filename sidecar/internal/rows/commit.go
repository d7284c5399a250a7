package rows

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// commit is the cache's side of one attempt to commit a transaction, for Write and for CommitSQL. The shard's lock
// holds it at loc.View until the transaction ends.
type commit struct {
	*Service
	loc        source
	redirected bool // the current topology has a row on another shard
	batch      bool // see batch.go
	poisoned   bool // its intent is that of an earlyPoison
	// client takes over the wait for the outbox, so that a SQL client can release its session first. Write has none.
	client *origin.Report

	keys    []keyspace.Key
	entries []cache.Ref // of keys
	sentAt  time.Time   // taken just before COMMIT was sent
	// notBefore is the earliest time for the acknowledgement, because of the near cache; finish sets it.
	notBefore time.Time
}

// add adds keys, and their entries to the intent. The error is a *shard.StaleViewError if the view freezes one of them.
func (c *commit) add(intent cache.Intent, keys []keyspace.Key) error {
	for i := range keys {
		k := &keys[i]
		lists, frozen := c.written.Of(nil, c.loc.By, c.loc.View, k)
		if frozen {
			return c.stale()
		}
		for _, entries := range lists {
			intent.Add(entries)
			c.entries = append(c.entries, entries...)
		}
		c.keys = append(c.keys, *k)
	}
	return nil
}

// checkServers returns a *shard.StaleViewError if one of the entries is on a lost server.
func (c *commit) checkServers() error {
	loc := &c.loc
	if loc.By == loc.current {
		return nil
	}
	for _, entry := range c.entries {
		if loc.lost(&loc.By.Caches[loc.By.CacheIndex(entry.Server)]) {
			return c.stale()
		}
	}
	return nil
}

func (c *commit) stale() error { return &shard.StaleViewError{Shard: c.loc.shard, View: c.loc.View} }

// mayEnqueue reports whether a write whose poison failed may commit with a pending invalidation. A redirected write may
// not: only sidecars whose map has the row on that shard would learn of the invalidation. A batch needs no outbox,
// since it can flush.
func (c *commit) mayEnqueue(poisonErr error) bool {
	return (c.batch || c.cfg.Outbox != nil && !c.redirected) && isUnpoisoned(poisonErr) && !c.outdated()
}

// finish does what follows a transaction that has ended with err. After a nil result the write may be acknowledged,
// from c.notBefore on. W is this writer, R a reader, and S the rows' shard.
func (c *commit) finish(ctx context.Context, intent cache.Intent, err error) error {
	// Clean. Finish deletes whatever the entries hold, not just W's poison, because Redis may evict poison:
	//
	//  1. Redis evicts W's poison before W commits.
	//  2. R misses, takes a lease, and loads the old row.
	//  3. W commits.
	//  4. R fills the entry. If W has cleaned by now, the lease is gone and the fill fails; if not, W deletes the fill.
	if err = intent.Finish(err); err != nil {
		if c.batch && leavesCopies(err) {
			return err
		}
		switch wait := c.cfg.Outbox.complete(ctx, c.loc.shard, c.keys, err); {
		case wait == nil:
			return c.classify(err)
		case c.client != nil:
			c.client.DeferUntil(wait)
		default:
			wait()
		}
		return nil // after the wait the copies are deleted, or every sidecar knows to bypass them
	}

	// Guard. The fence holds S's view only until COMMIT, so a slow writer has to look for new copies:
	//
	//  1. Server A evicts W's poison. R takes a lease there and loads the old row.
	//  2. W commits, and stalls before it cleans. R fills A.
	//  3. A ring change begins, and the warmer copies that entry to server B.
	//  4. W cleans A only. After the change, readers find the old row on B.
	by, err := c.guard(ctx)
	for _, table := range countersOf(c.cfg.Usage, c.current(), c.keys) {
		table.Commits.Add(1)
	}
	if err == nil {
		c.notBefore = c.acknowledgeAfter(nearWait(by, c.current(), c.keys))
	}
	return err
}

// classify turns the failure of a cache server into a retryable error where a later topology avoids that server.
func (c *commit) classify(err error) error {
	switch {
	case !isUnpoisoned(err):
		return err
	case c.cfg.Outbox != nil && c.redirected: // the outbox can take the write once the map has caught up
		return fmt.Errorf("%w by the map that is known here: %w", shard.ErrNotOwner, err)
	case c.outdated(): // the server was replaced under the write; it did not fail
		return c.stale()
	}
	return err
}

// outdated reports whether a later attempt will find other entries: the topology or the shard's view has changed, or
// the shard is still at a topology with a server process that the current one has dropped.
func (c *commit) outdated() bool {
	loc := &c.loc
	view, _ := c.Fleet.Confirmation(loc.shard).View()
	if c.current() != loc.current || !view.Same(loc.View) && view != (shard.View{}) {
		return true
	}
	for _, entry := range c.entries {
		was := &loc.By.Caches[loc.By.CacheIndex(entry.Server)]
		if i := loc.current.CacheIndex(was.Name); i < 0 || !was.SameCopies(&loc.current.Caches[i]) {
			return true
		}
	}
	return false
}

// guardRounds limits how often a slow writer asks its shard for the view.
const guardRounds = 3

// guard deletes the entries that later views have added to the cleaned ones. It has nothing to do within view_ttl of
// the commit, because no entry reaches a new server sooner (rowroute.WarmAfter). It returns the last view's topology.
func (c *commit) guard(ctx context.Context) (*topology.Topology, error) {
	name, asOf, last, by := c.loc.shard, c.sentAt, c.loc.View, c.loc.By
	for round := 0; wait.Since(asOf) > c.Rule.ViewTTL; round++ {
		if round == guardRounds {
			return nil, fmt.Errorf("%w: its cached copies may be in other places by now", shard.ErrOutcomeUnknown)
		}
		ctx := context.WithoutCancel(ctx) // the write is committed
		asOf = time.Now()
		view, t, err := c.History.View(ctx, name)
		if err != nil {
			return nil, &shard.DownError{Shard: name, Err: fmt.Errorf("%w: it took so long that its cached copies may be "+
				"in other places by now, and the shard does not say: %w", shard.ErrOutcomeUnknown, err)}
		}
		if view.Same(last) {
			break
		}
		cleaned := make(map[cache.Ref]bool, len(c.entries))
		for _, entry := range c.entries {
			cleaned[entry] = true
		}
		var added [][]cache.Ref
		for i := range c.keys {
			lists, _ := c.written.Of(nil, t, view, &c.keys[i])
			for _, entries := range lists {
				added = append(added, slices.DeleteFunc(entries, func(r cache.Ref) bool { return cleaned[r] }))
			}
		}
		if err := c.Cache.CleanRows(ctx, added); err != nil {
			return nil, err
		}
		c.entries, last, by = append(c.entries, slices.Concat(added...)...), view, t
	}
	return by, nil
}
