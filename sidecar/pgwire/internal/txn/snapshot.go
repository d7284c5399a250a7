package txn

import (
	"cmp"
	"fmt"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

// This file gives a transaction above READ COMMITTED one snapshot of all shards. Nothing tells which shards the
// transaction will read, so its first statement takes a session on each shard that owns rows.

var (
	// beginBarrierStatement begins the transaction in which a reader closes the barrier. A statement that waits for the
	// barrier would have its snapshot before the wait. So the barrier is closed in a transaction of its own, and opened
	// by the first query of the client's transaction.
	beginBarrierStatement = wire.Own("begin isolation level read committed")
	// rollbackStatement ends a transaction of the sidecar's own.
	rollbackStatement = wire.Own("rollback")
	// takeSnapshotStatement takes the snapshot of the client's transaction, opens the barrier, and returns the
	// isolation level.
	takeSnapshotStatement = wire.Own(fmt.Sprintf("select pg_catalog.current_setting('transaction_isolation'), "+
		"pg_catalog.pg_advisory_unlock_shared(%d, 0)", origin.LockBarrier))
)

// errLateSnapshot refuses a second shard to a transaction whose snapshot was not taken behind the barrier.
var errLateSnapshot = sqlerr.Refuse(sqlerr.NotSupported,
	"Keep it to one shard, or begin it with its modes and then a query.",
	"a transaction cannot have one snapshot of several shards if it imports one, or if a shard has taken its own")

// errOneShard refuses a second shard to a transaction whose BEGIN has the hint "one shard".
var errOneShard = sqlerr.Refuse(sqlerr.NotSupported,
	"Remove the comment from its BEGIN. Home tables, sequences, and reference tables by themselves need the home shard.",
	"the transaction has begun with /* ringside: one shard */, and needs a second one")

// commonSnapshot is the one snapshot that a transaction above READ COMMITTED has of all its shards. The zero value
// means that the transaction has none.
type commonSnapshot struct {
	// takenUnder is the topology under which the snapshot was taken, or under which the transaction was left to take
	// its own on a single shard. It is nil before either has happened.
	takenUnder *topology.Topology
	// fixed is true if the snapshot was taken on all shards together, and each statement of the transaction is known to
	// use it.
	fixed bool
	// unused has the sessions that hold the transaction's snapshot, but whose shards no statement has needed yet. They
	// are neither tx.current nor in tx.others.
	unused []*Session
	// missing maps each shard that the transaction must not use, because it lacks the snapshot, to the error for a
	// statement that needs that shard.
	missing map[string]error
	// locksFirst is true if the transaction has begun with a LOCK that blocks writers, so that the snapshot must be
	// taken after the locks (latesnapshot.go).
	locksFirst bool
}

// aboveReadCommitted reports whether the transaction's isolation level is REPEATABLE READ or SERIALIZABLE.
func (tx *Transaction) aboveReadCommitted() bool {
	return tx.c.dialect.modes.With(tx.modes).Isolation == plan.HigherIsolation
}

// locksBeforeSnapshot reports whether st is a LOCK that blocks writers, in a transaction above READ COMMITTED. The
// sidecar must then send nothing ahead of st that takes a snapshot. LOCK takes none, so that later queries see the work
// of the writers that it has waited for.
func (tx *Transaction) locksBeforeSnapshot(st *plan.Statement) bool {
	return st != nil && st.BlocksWriters && tx.aboveReadCommitted()
}

// shareSnapshot gives a transaction above READ COMMITTED one snapshot of all shards, unless it already has one or needs
// none. For that it opens a transaction block, and may restart a transaction that has no work to lose. A transaction
// that cannot have such a snapshot, or whose hint "one shard" applies, is restricted to one shard instead. Call it
// before each statement st, which runs where p says.
func (tx *Transaction) shareSnapshot(st *plan.Statement, p exec.Placement) error {
	if tx.snapshot.takenUnder != nil || !tx.aboveReadCommitted() || tx.standingOverride().Shard != "" {
		return nil
	}
	spreads := p.Method != plan.NoMethod
	if b := tx.c.batch; !tx.open() && !spreads && !b.MultiStatement && (b.Synced || tx.c.front.EndsBatch()) {
		return nil // The statement is the whole transaction, and runs on one shard.
	}
	t := tx.m.topology()
	if t.HomeOwnsAll() {
		tx.snapshot.takenUnder = t
		return nil
	}
	shards := exec.ShardsWith(t, nil)
	if shards[0] != t.Home() {
		shards = slices.Insert(shards, 0, t.Home())
	}
	switch {
	case tx.oneShard:
		return tx.keepToOneShard(p, t, shards)
	case tx.snapshot.locksFirst && st.BlocksWriters:
		return nil
	case tx.snapshot.locksFirst && tx.current != nil:
		return tx.snapshot.takeBehindLocks(tx, t, shards)
	case tx.pinned && tx.current != nil:
		tx.snapshot.keepTo(tx.current.Shard(), t, shards, errLateSnapshot)
		return nil
	case tx.modes.ImportsSnapshot:
		if spreads {
			return errLateSnapshot
		}
		tx.snapshot.keepTo(cmp.Or(p.Shard, t.Home()), t, shards, errLateSnapshot)
		return nil
	case tx.current != nil:
		if err := tx.restart(); err != nil {
			return err
		}
	}
	if st.BlocksWriters {
		tx.snapshot.locksFirst = true
		return nil
	}
	tx.wrap()
	return tx.snapshot.take(tx, t, shards)
}

// keepToOneShard restricts a transaction with the hint "one shard" to the first shard that a statement needs, so that
// it needs no snapshot of the other shards. It refuses a statement that runs on several.
func (tx *Transaction) keepToOneShard(p exec.Placement, t *topology.Topology, shards []string) error {
	switch {
	case p.Method != plan.NoMethod:
		return errOneShard
	case tx.pinned && tx.current != nil:
		tx.snapshot.keepTo(tx.current.Shard(), t, shards, errOneShard)
	case p.Shard != "":
		tx.snapshot.keepTo(p.Shard, t, shards, errOneShard)
	}
	return nil
}

// keepTo restricts the transaction to shard: a statement that needs another of shards gets the error refusal. It is for
// a transaction whose snapshot is taken on that shard alone, and so would not be consistent with a later snapshot of
// another. t is the present topology.
func (v *commonSnapshot) keepTo(shard string, t *topology.Topology, shards []string, refusal error) {
	*v = commonSnapshot{takenUnder: t, missing: map[string]error{}}
	for _, name := range shards {
		if name != shard {
			v.missing[name] = refusal
		}
	}
}

// take acquires a session on each of the shards, and takes the snapshot in all of them. Meanwhile a lock makes
// transactions that have written on several shards wait to commit, so that the snapshots agree. It leaves out a shard
// that cannot take part, so that only a statement which needs that shard fails.
func (v *commonSnapshot) take(tx *Transaction, t *topology.Topology, shards []string) (err error) {
	c := tx.c
	*v = commonSnapshot{takenUnder: t, fixed: true, missing: map[string]error{}}
	defer func() {
		if err != nil {
			v.drop(tx)
		}
	}()
	if err := v.begin(c, shards); err != nil {
		return err
	}
	for len(v.unused) > 0 {
		failed, err := newReadBarrier(c, v.unused).close()
		if err == nil {
			return v.takeBehindBarrier(tx)
		}
		if c.task.Interrupted() != nil || failed.Lost() == nil && sqlerr.StateOf(err) != sqlerr.Serialization {
			return err
		}
		if i := slices.IndexFunc(v.unused, (*Session).isSilent); i >= 0 {
			// The other servers may have ended their sessions, which held the barrier during the wait for that shard.
			v.missing[v.unused[i].Shard()] = v.unused[i].Lost()
			tx.releaseUnused(v.unused)
			v.unused = nil
			if err := v.begin(c, shards); err != nil {
				return err
			}
			continue
		}
		v.missing[failed.Shard()] = err
		tx.releaseUnused([]*Session{v.use(failed.Shard())})
	}
	return nil
}

// begin acquires a session on each of the shards that is not in v.missing, adds it to v.unused, and begins a
// transaction there. In that transaction the caller takes the lock that makes commits across several shards wait. A
// shard that gives no session is added to v.missing. begin fails only if the client's task is interrupted.
func (v *commonSnapshot) begin(c *Client, shards []string) error {
	for _, name := range shards {
		if v.missing[name] != nil {
			continue
		}
		s, err := c.acquireForTransaction(name, acquireOptions{shared: c.tx.mayFillCache()})
		if interrupted := c.task.Interrupted(); err != nil && interrupted != nil {
			return interrupted
		} else if err != nil {
			v.missing[name] = err
			continue
		}
		s.branch = branch{claims: s.claims}
		s.Post(beginBarrierStatement, wire.NoArguments)
		v.unused = append(v.unused, s)
	}
	return nil
}

// takeBehindBarrier begins the client's transaction in the sessions of v.unused, takes its snapshot in each, and
// releases the barrier there. The barrier is the lock that makes commits across several shards wait, and all those
// sessions must hold it. It fails if a shard has not taken its snapshot within barrierLimits.hold.
func (v *commonSnapshot) takeBehindBarrier(tx *Transaction) error {
	taken := make([]*backend.Answer, len(v.unused))
	for i, s := range v.unused {
		s.Post(rollbackStatement, wire.NoArguments)
		tx.join(s)
		taken[i] = s.Ask(takeSnapshotStatement)
		s.Submit()
	}
	hold := tx.m.cfg.barrierLimits().hold
	tx.c.task.WaitAtMost(hold, func() bool { return !slices.ContainsFunc(v.unused, (*Session).Busy) })
	var late error
	for _, s := range v.unused {
		if s.Busy() {
			late = errHeldTooLong(s.Shard(), hold, "Repeat the transaction, without DEFERRABLE if it has that.")
			s.Cancel(func() {})
		}
	}
	errs := backend.SettleEach(v.unused)
	var holding []*Session
	for i, s := range v.unused {
		if !taken[i].Done {
			backend.Query(s.Backend, "rollback; "+releaseBarrierSQL, backend.Discard)
			holding = append(holding, s)
		} else if plan.IsolationOf(string(taken[i].Rows[0][0])) != plan.HigherIsolation {
			v.fixed = false // The role's default isolation level has just changed.
		}
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	closeFailed(holding)
	return cmp.Or(late, cmp.Or(errs...))
}

// admit returns nil if the transaction may use a shard under t, the present topology. It returns an error if the shard
// lacks the snapshot, or has got its first rows since the snapshot was taken.
func (v *commonSnapshot) admit(shard string, t *topology.Topology) error {
	switch {
	case v.takenUnder == nil:
		return nil
	case v.missing[shard] != nil:
		return v.missing[shard]
	case t == v.takenUnder || shard == t.Home():
		return nil
	case slices.Contains(exec.ShardsWith(t, nil), shard) && !slices.Contains(exec.ShardsWith(v.takenUnder, nil), shard):
		return sqlerr.Conflict(shard, "it has got rows since the transaction's snapshot")
	}
	return nil
}

// use returns the session that holds the snapshot on shard and that no statement has needed yet, and removes it from
// v.unused. It returns nil if there is none.
func (v *commonSnapshot) use(shard string) *Session {
	s := onShard(v.unused, shard)
	v.unused = slices.DeleteFunc(v.unused, func(other *Session) bool { return other == s })
	return s
}

// drop forgets the transaction's snapshot, and gives back the sessions that held it without running a statement.
func (v *commonSnapshot) drop(tx *Transaction) {
	tx.releaseUnused(v.unused)
	*v = commonSnapshot{}
}

// releaseUnused rolls back sessions that were taken for the snapshot and have not joined the transaction, and gives
// them back.
func (tx *Transaction) releaseUnused(sessions []*Session) {
	if len(sessions) == 0 {
		return
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	for _, s := range sessions {
		if !s.isIdle() || s.Busy() {
			backend.Query(s.Backend, "rollback", backend.Discard)
		}
	}
	closeFailed(sessions)
	for _, s := range sessions {
		tx.giveBack(s)
	}
}
