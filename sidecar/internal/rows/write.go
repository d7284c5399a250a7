package rows

import (
	"cmp"
	"context"
	"slices"
	"time"

	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// write is one call of Service.Write.
type write struct {
	*Service
	redirect
	op     keyspace.Op
	unique uniqueWrite

	// The following describe the last attempt.
	out          keyspace.Outcome
	reachedShard bool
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
	defer permit.Close()
	w.reachedShard = true
	w.cfg.Heat.Record(&w.op.Key)
	c := commit{
		Service: w.Service, loc: loc.source, redirected: w.to != "",
		keys: []keyspace.Key{w.op.Key}, entries: rowroute.Written(loc.By, &loc.copies, &w.op.Key),
	}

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
	intent := w.Cache.BeginWrite(ctx, c.entries)
	permit.WatchUnique(w.unique.watch(w, loc))
	tx, err := permit.Begin(intent.Context(), loc.View, w.op)
	if err != nil {
		return intent.Finish(err)
	}
	if err := c.add(intent, tx.Aliases()); err != nil { // the row's keys in other keyspaces
		return intent.Finish(tx.Rollback(err))
	}
	// A write that may change further rows gives up the overlap, since only the shard knows their keys.
	report, err := tx.Cascade()
	if err != nil {
		return intent.Finish(err)
	}
	if err := w.unique.check(ctx, tx); err != nil {
		return intent.Finish(tx.Rollback(err))
	}
	cascaded, err := c.addCascade(intent, report)
	if err == nil {
		err = c.checkServers()
	}
	if err != nil {
		w.reachedShard = false // the wait for frozen copies uses up no try, as in admit
		return intent.Finish(tx.Rollback(err))
	}
	tx.Include(cascaded.keys)
	poisonErr := intent.Poison()

	// Commit, only if all entries are poisoned or the same transaction records their invalidation as pending.
	c.sentAt = time.Now()
	switch {
	case poisonErr == nil:
		w.out, err = tx.Commit()
	case c.mayEnqueue(poisonErr):
		w.out, err = tx.CommitWithOutbox()
		err = enqueueResult(err, poisonErr)
	default:
		err = tx.Rollback(poisonErr)
	}
	permit.Leave() // the next write of the row need not wait for the clean step

	// Clean, guard, and acknowledge.
	more := cascaded.needsMore(err)
	err = c.finish(ctx, intent, err)
	if more {
		err = cmp.Or(err, c.finishCascade(ctx, cascaded))
	}
	if !c.notBefore.IsZero() {
		if w.op.OnWait != nil {
			w.op.OnWait()
		}
		time.Sleep(time.Until(c.notBefore))
	}
	return err
}

// admit waits for a permit to use a session of the row's shard, and returns the location to write by. The caller
// releases the permit.
func (w *write) admit(ctx context.Context) (*origin.Pass, location, error) {
	w.reachedShard = false
	loc, err := w.locate(&w.op.Key, w.to)
	if err != nil {
		return nil, loc, err
	}
	if loc.current.MayHaveCopies(w.op.Key.Keyspace) {
		return nil, loc, &shard.BadRowError{Reason: "table " + w.op.Key.Keyspace.Table +
			" is a reference table: write it through the SQL port, which changes every copy"}
	}
	// A shard that is down does not change its view, so waiting would not help.
	if err := w.Fleet.Down(loc.shard); err != nil {
		return nil, loc, err
	}
	if loc.copies.Frozen { // SQL commits may hold all sessions until the freeze ends, and the queue would shed this write
		return nil, loc, &shard.StaleViewError{Shard: loc.shard, View: loc.View}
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
	if loc.By == nil || loc.copies.Frozen || loc.current.Switching(k.Keyspace) || loc.hasLostCopy() {
		return loc, &shard.StaleViewError{Shard: name, View: loc.View}
	}
	return loc, nil
}

// hasLostCopy reports whether one of the row's copies is on a lost server.
func (loc *location) hasLostCopy() bool {
	lost := func(c topology.Copy) bool { return loc.lost(&loc.By.Caches[c.Server]) }
	return slices.ContainsFunc(loc.copies.Clean[:loc.copies.Cleans], lost)
}
