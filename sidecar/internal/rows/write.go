package rows

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/rowroute"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// write is one call of Service.Write.
type write struct {
	*Service
	redirect
	op keyspace.Op

	// The following describe the last attempt.
	aliases      []keyspace.Key // the row's keys in other keyspaces
	entries      []cache.Ref    // of the key and its aliases
	out          keyspace.Outcome
	reachedShard bool
	committedAt  time.Time // taken just before COMMIT was sent
}

// attempt is the write protocol (promises P3 and P4). A nil result means: the write is committed, and no reader of any
// sidecar can be given the row that it replaced. W is this writer, R a reader, and S the row's shard.
func (w *write) attempt(ctx context.Context) error {
	// Admit. The permit comes first, so that a write which is shed or whose shard is down leaves the cached copy to
	// the readers.
	permit, loc, err := w.admit(ctx)
	if err != nil {
		return err
	}
	defer permit.Leave()
	w.reachedShard = true
	w.cfg.Heat.Record(&w.op.Key)
	w.entries = rowroute.Written(loc.By, &loc.copies, &w.op.Key)

	// Poison and statement. They overlap to save a round trip: Begin only sends, and nothing of the statement is
	// visible before COMMIT, which waits for the poison. Poison hides the entries and revokes the readers' leases.
	// Without it:
	//
	//  1. W commits, and its sidecar dies before it deletes the entry.
	//  2. R reads the old entry although S has the new row, until the WAL follower or the TTL removes it.
	//
	// The statement runs behind S's fence, which refuses it unless loc.View is S's view. Without the fence:
	//
	//  1. W looks up its entries, on server A, and stalls.
	//  2. A ring change gives the row to server B, and R fills B with the old row.
	//  3. W commits and deletes the entry on A only. R reads the old row from B.
	intent := w.Cache.BeginWrite(ctx, w.entries)
	tx, err := permit.Begin(intent.Context(), loc.View, w.op)
	if err != nil {
		return intent.Finish(err)
	}
	w.aliases = tx.Aliases()
	aliased, err := w.aliasEntries(&loc)
	if err != nil {
		return intent.Finish(tx.Rollback(err))
	}
	intent.Add(aliased)
	w.entries = append(w.entries, aliased...)
	poisonErr := intent.Poison()

	// Commit, only if all entries are poisoned or the same transaction records their invalidation as pending.
	w.committedAt = time.Now()
	switch {
	case poisonErr == nil:
		w.out, err = tx.Commit()
	case w.mayEnqueue(poisonErr, &loc):
		w.out, err = tx.CommitWithOutbox()
		err = enqueueResult(err, poisonErr)
	default:
		err = tx.Rollback(poisonErr)
	}
	permit.Leave() // the next write of the row need not wait for the clean step

	// Clean. Finish deletes whatever the entries hold, not just W's poison, because Redis may evict poison:
	//
	//  1. Redis evicts W's poison before W commits.
	//  2. R misses, takes a lease, and loads the old row.
	//  3. W commits.
	//  4. R fills the entry. If W has cleaned by now, the lease is gone and the fill fails; if not, W deletes the fill.
	err = intent.Finish(err)
	if err != nil && w.cfg.Outbox != nil && w.cfg.Outbox.complete(ctx, loc.shard, w.keys(), err) {
		return nil // the copies are deleted, or every sidecar knows to bypass them
	}
	if err != nil {
		return w.classify(err, &loc)
	}

	// Guard. The fence holds S's view only until COMMIT, so a slow writer has to look for new copies:
	//
	//  1. Server A evicts W's poison. R takes a lease there and loads the old row.
	//  2. W commits, and stalls before it cleans. R fills A.
	//  3. A ring change begins, and the warmer copies that entry to server B.
	//  4. W cleans A only. After the change, readers find the old row on B.
	if err := w.guard(ctx, loc.shard, w.entries); err != nil {
		return err
	}

	// Acknowledge.
	return nil
}

// admit waits for a permit to use a session of the row's shard, and returns the location to write by. The caller
// releases the permit.
func (w *write) admit(ctx context.Context) (*origin.Pass, location, error) {
	w.reachedShard = false
	loc, err := w.locate(&w.op.Key, w.to)
	if err != nil {
		return nil, loc, err
	}
	// A shard that is down does not change its view, so waiting would not help.
	if err := w.Fleet.Down(loc.shard); err != nil {
		return nil, loc, err
	}
	permit, err := w.Fleet.AdmitRow(ctx, loc.shard, &w.op.Key)
	if err != nil {
		return nil, loc, err
	}
	if loc, err = w.locateOn(loc.shard); err != nil { // the wait may have been long
		permit.Leave()
		return nil, loc, err
	}
	return permit, loc, nil
}

// locateOn returns the location to write by, provided that the row is still on the named shard and may be written.
func (w *write) locateOn(name string) (location, error) {
	k := &w.op.Key
	loc, err := w.locate(k, w.to)
	if err != nil {
		return loc, err
	}
	if loc.shard != name {
		return loc, &shard.StaleViewError{Shard: name, View: loc.View}
	}
	if loc.View == (shard.View{}) {
		// The shard was never heard. If this guess is wrong, its fence refuses the write and reports its view.
		loc.View, loc.By = shard.View{Epoch: loc.current.Epoch, Phase: shard.Done}, loc.current
		loc.copies = loc.By.RowCopies(loc.View, topology.RowOf(k))
	}
	if loc.By == nil || loc.copies.Frozen || loc.current.Switching(k.Keyspace) {
		return loc, &shard.StaleViewError{Shard: name, View: loc.View}
	}
	return loc, nil
}

// keys returns the written key and its aliases.
func (w *write) keys() []keyspace.Key { return append([]keyspace.Key{w.op.Key}, w.aliases...) }

// aliasEntries returns the entries that other keyspaces have for the row, under the view of loc.
func (w *write) aliasEntries(loc *location) ([]cache.Ref, error) {
	var entries []cache.Ref
	for i := range w.aliases {
		k := &w.aliases[i]
		copies := loc.By.RowCopies(loc.View, topology.RowOf(k))
		if copies.Frozen {
			return nil, &shard.StaleViewError{Shard: loc.shard, View: loc.View}
		}
		entries = append(entries, rowroute.Written(loc.By, &copies, k)...)
	}
	return entries, nil
}

// mayEnqueue reports whether a write whose poison failed may commit with a pending invalidation. A redirected write may
// not: only sidecars whose map has the row on that shard would learn of the invalidation.
func (w *write) mayEnqueue(poisonErr error, loc *location) bool {
	return w.cfg.Outbox != nil && w.to == "" && isUnpoisoned(poisonErr) && !w.outdated(loc, w.entries)
}

// classify turns the failure of a cache server into a retryable error where a later topology avoids that server.
func (w *write) classify(err error, loc *location) error {
	switch {
	case !isUnpoisoned(err):
		return err
	case w.cfg.Outbox != nil && w.to != "": // the outbox can take the write once the map has caught up
		return fmt.Errorf("%w by the map that is known here: %w", shard.ErrNotOwner, err)
	case w.outdated(loc, w.entries): // the server was replaced under the write; it did not fail
		return &shard.StaleViewError{Shard: loc.shard, View: loc.View}
	}
	return err
}

// outdated reports whether a later attempt will find other entries than loc: the topology or the shard's view has
// changed, or the shard is still at a topology with a server process that the current one has dropped.
func (b *Backend) outdated(loc *location, entries []cache.Ref) bool {
	view, _ := b.Fleet.Confirmation(loc.shard).View()
	if b.current() != loc.current || !view.Same(loc.View) && view != (shard.View{}) {
		return true
	}
	for _, entry := range entries {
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
// the commit, because no entry reaches a new server sooner (rowroute.WarmAfter).
func (w *write) guard(ctx context.Context, name string, cleaned []cache.Ref) error {
	asOf := w.committedAt
	for round := 0; time.Since(asOf) > w.Rule.ViewTTL; round++ {
		if round == guardRounds {
			return fmt.Errorf("%w: its cached copies may be in other places by now", shard.ErrOutcomeUnknown)
		}
		ctx := context.WithoutCancel(ctx) // the write is committed
		asOf = time.Now()
		view, t, err := w.History.View(ctx, name)
		if err != nil {
			return &shard.DownError{Shard: name, Err: fmt.Errorf(
				"%w: it took so long that its cached copies may be in other places by now, and the shard does not say: %w",
				shard.ErrOutcomeUnknown, err)}
		}
		var entries []cache.Ref
		for _, k := range w.keys() {
			copies := t.RowCopies(view, topology.RowOf(&k))
			entries = append(entries, rowroute.Written(t, &copies, &k)...)
		}
		if added := without(entries, cleaned); len(added) > 0 {
			if err := w.Cache.Clean(ctx, added); err != nil {
				return err
			}
			cleaned = slices.Concat(cleaned, added)
		}
	}
	return nil
}
