package pgwire

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

// This file gives a transaction its sessions, and takes them back.

// configureTries is how many pooled sessions may turn out unusable before a client is given the error.
const configureTries = 3

var beginStatement = ownStatement("begin")

// acquire waits for a session on a shard: the one that the client has kept, or one of the pool.
func (w *worker) acquire(shard string) (*backend, error) {
	c := w.c
	if be := onShard(c.backends, shard); be != nil {
		be.conn.ResumeRead()
		return be, nil
	}
	be, ok := w.e.pools.TryAcquire(shard, c.user, onShard(c.recent, shard))
	if !ok {
		var err error
		if be, err = w.queue(shard); err != nil {
			return nil, err
		}
	}
	w.hold(be)
	return be, nil
}

func (w *worker) hold(be *backend) {
	c := w.c
	// A client's own traces mislead it too, once it has worked in another session: lastval would be an older one.
	be.foreign = be.foreign || be.dirty && (be.owner != c.id || onShard(c.recent, be.shard) != be)
	be.client, be.owner, be.used = c, c.id, w.e.loop.Now()
	c.backends = append(c.backends, be)
}

// queue waits for the pool, at most for query_wait.
func (w *worker) queue(shard string) (be *backend, err error) {
	e, c, done := w.e, w.c, false
	c.waitingSince = e.loop.Now()
	withdraw := e.pools.Acquire(shard, c.user, func(got *backend, failed error) {
		be, err, done = got, failed, true
		c.wake()
	})
	for !done && w.interrupted() == nil {
		w.suspend()
	}
	e.counts.waitTime += e.loop.Now().Sub(c.waitingSince)
	c.waitingSince = time.Time{}
	if !done {
		withdraw()
		return nil, w.interrupted()
	}
	return be, err
}

// release gives a session back to the pool, or closes it if its state is in doubt.
func (w *worker) release(be *backend) {
	c := w.c
	c.backends = slices.DeleteFunc(c.backends, func(held *backend) bool { return held == be })
	be.client, be.kept, be.temporary, be.failure, be.relaying, be.rows = nil, false, nil, failure{}, 0, nil
	if be.lost != nil || be.busy() || be.unsynced || be.skipping || be.cancels > 0 || be.status != statusIdle {
		be.Close()
		return
	}
	c.recent = append(slices.DeleteFunc(c.recent, func(old *backend) bool { return old.shard == be.shard }), be)
	be.used = w.e.loop.Now()
	be.conn.ResumeRead()
	w.e.pools.Release(be)
}

// acquireConfigured is acquire for a session that has the settings s, and nothing of another client.
func (w *worker) acquireConfigured(shard string, s *settings) (*backend, error) {
	for tries := 1; ; tries++ {
		be, err := w.acquire(shard)
		if err != nil {
			return nil, err
		}
		used := be.settings != nil
		if err = w.configure(be, s); err == nil || be.kept {
			return be, err
		}
		// The session may have died in the pool, or its last client's statement_timeout may have struck.
		be.Close()
		w.release(be)
		if !used || tries == configureTries || w.interrupted() != nil {
			return nil, err
		}
	}
}

// join begins the transaction in a session.
func (w *worker) join(be *backend) {
	tx := w.c.tx
	be.replayed, be.effects, be.limited = 0, 0, false
	be.claims.reset(w.e.deps.Topology.Current())
	be.report.Reset()
	if tx.wrapped {
		be.run(beginStatement, noArguments, discard)
	}
	tx.replay(be)
}

// attach makes the transaction's next statement run on a shard.
func (w *worker) attach(shard string) (*backend, error) {
	tx := w.transaction()
	if be := tx.backend; be != nil {
		if be.shard == shard {
			return be, nil
		}
		if tx.pinned {
			return w.switchTo(shard)
		}
		if err := w.confirm(be); err != nil {
			return nil, err
		}
		if err := w.invalidateUnwrapped(be); err != nil {
			return nil, err
		}
		w.rollback()
		w.detach()
	}
	be, err := w.acquireConfigured(shard, w.c.settings)
	if err != nil {
		return nil, err
	}
	tx.backend = be
	w.join(be)
	return be, nil
}

// attachAnywhere returns the transaction's session, or one on the shard that statements go to by default.
func (w *worker) attachAnywhere() (*backend, error) {
	if be := w.primary(); be != nil {
		return be, nil
	}
	t := w.e.deps.Topology.Current()
	p, err := place(t, &plan.Route{Target: plan.Anywhere}, override{}, w.standingOverride())
	if err != nil {
		return nil, err
	}
	if p.shard == "" {
		p.shard = t.Home()
	}
	return w.attach(p.shard)
}

// wrap opens a transaction block unless there is one, so that Sync or the end of a Query commits nothing.
func (tx *transaction) wrap() {
	if !tx.open() {
		if tx.wrapped = true; tx.backend != nil {
			tx.backend.run(beginStatement, noArguments, discard)
		}
	}
}

// sessions returns all sessions of the transaction.
func (tx *transaction) sessions() []*backend {
	if tx.backend == nil {
		return nil
	}
	return append([]*backend{tx.backend}, tx.others...)
}

// rollback ends the transaction in its sessions. One that fails to is closed, which has the same effect.
func (w *worker) rollback() {
	defer w.shield()()
	sessions := w.c.tx.sessions()
	for _, be := range sessions {
		_ = w.settle(be) // the caller has an error already, or the client wants none
		if be.status != statusIdle {
			sendQuery(be, "rollback", discard)
		}
	}
	for _, be := range sessions {
		if w.settle(be) != nil {
			be.Close()
		}
		if w.c.tx.open() {
			be.report.Reset()
		}
	}
}

// shield keeps cancelling and disconnecting from interrupting the worker, until the returned function is called.
func (w *worker) shield() func() {
	was := w.ending
	w.ending = true
	return func() { w.ending = was }
}

// detach takes the sessions from a transaction that has ended in them. The client keeps those that have state of its
// own.
func (w *worker) detach() {
	tx := w.c.tx
	for _, be := range tx.others {
		w.giveBack(be)
	}
	if tx.backend != nil {
		w.giveBack(tx.backend)
	}
	tx.backend, tx.others, w.batch.checked = nil, nil, time.Time{}
}

func (w *worker) giveBack(be *backend) {
	c, effects := w.c, w.c.tx.effects
	be.quiet = false
	be.dirty = be.dirty || effects != 0
	if effects.Has(maySet) && !(be == c.tx.backend && c.tx.settingsRead) {
		be.settings = unknownSettings
	}
	mayDropTemporary := be.kept && effects.Has(bind.Alters)
	if (effects.Has(bind.Opaque|bind.SessionState|bind.Unlocks) || mayDropTemporary) && be.lost == nil {
		w.inspect(be)
	}
	if be.kept = be.lost == nil && (be.kept || c.sessionMode); !be.kept {
		w.release(be)
	}
}

// abort marks a transaction block as failed. Its session stays, for ROLLBACK TO SAVEPOINT.
func (w *worker) abort() {
	tx := w.c.tx
	if tx.failed = true; tx.backend == nil {
		return
	}
	for _, be := range tx.sessions() {
		if be.lost != nil || be.status == statusIdle {
			w.abandon(errFailedTransaction)
			return
		}
	}
	if tx.effects.Has(bind.ChangesSettings | bind.LocalSettings) {
		tx.pinned = true // the prelude may have the failed step
	}
}

// abandon rolls a transaction block back on the engine's own account.
func (w *worker) abandon(why error) {
	w.rollback()
	w.detach()
	w.c.tx.abandoned = why
}

// endTransaction follows the commit or rollback: it learns what the transaction has left in its session, and gives the
// session back. The error means that the client must not take the transaction for acknowledged.
func (w *worker) endTransaction() (err error) {
	c, tx := w.c, w.c.tx
	w.batch.mark.valid = false
	if i := slices.IndexFunc(tx.others, func(be *backend) bool { return be.effects.Has(bind.Opaque) }); i >= 0 {
		tx.backend, tx.others[i] = tx.others[i], tx.backend // it alone has what a function has set for the session
	}
	if be := tx.backend; be != nil {
		if !tx.open() {
			err = w.invalidateUnwrapped(be)
		}
		if tx.effects.Has(maySet) && !c.gone {
			w.readSettings(be)
		}
		w.e.counts.transactions++
		w.e.counts.transactionTime += w.e.loop.Now().Sub(tx.began)
	}
	w.detach()
	w.dropIDs()
	if (tx.changedSchema || tx.ddl.possible) && needsSchema(w.e.deps.Topology.Current()) {
		_ = w.reloadSchema() // a later statement that finds a name unknown tries again
		tx.ddl.afterEnd(w)
	}
	if tx.migration != nil {
		err = cmp.Or(err, w.finishMigration())
	}
	if tx.changedSchema || tx.effects.Has(bind.Alters) {
		clear(w.e.descriptions) // it may have revoked a right
	}
	if !c.holds() {
		c.cursors, c.hasPreparedInSQL, c.preparedOnAll = nil, false, false
	}
	c.dialect = c.settings.dialect
	c.tx = nil
	clear(tx.routed.statements)
	*tx = transaction{routed: routed{statements: tx.routed.statements[:0]}}
	w.e.transactions.put(tx)
	w.awaitOutbox()
	w.awaitNearLease()
	return err
}
