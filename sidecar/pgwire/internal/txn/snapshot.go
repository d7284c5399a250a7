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

// This file gives a transaction above READ COMMITTED one snapshot of all shards. Nothing tells which of them it will
// read, so its first statement takes a session on each that owns rows.

var (
	// A statement that waits for the barrier would have its snapshot before the wait. So the barrier is closed in a
	// transaction of its own, and opened by the first query of the client's.
	beginBarrierStatement = wire.Own("begin isolation level read committed")
	rollbackStatement     = wire.Own("rollback")
	takeSnapshotStatement = wire.Own(fmt.Sprintf("select pg_catalog.current_setting('transaction_isolation'), "+
		"pg_catalog.pg_advisory_unlock_shared(%d, 0)", origin.LockBarrier))
)

var errLateSnapshot = sqlerr.Refuse(sqlerr.NotSupported,
	"Keep it to one shard, or begin it with its modes and then a query.",
	"a transaction cannot have one snapshot of several shards if it imports one, or if a shard has taken its own")

var errOneShard = sqlerr.Refuse(sqlerr.NotSupported,
	"Remove the comment from its BEGIN. Home tables, sequences, and reference tables by themselves need the home shard.",
	"the transaction has begun with /* ringside: one shard */, and needs a second one")

// needsFormat3 refuses consistent reads while sidecars may be running that pass no barrier.
func needsFormat3(t *topology.Topology) error {
	if t.Format() >= topology.Format3 {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Run ringside cluster upgrade, or turn the setting off.",
		"postgres.consistent_reads needs cluster format 3 to read several shards, and this cluster has format %d",
		t.Format())
}

// commonSnapshot is the snapshot that a transaction has on its shards. The zero value stands for none.
type commonSnapshot struct {
	under   *topology.Topology
	fixed   bool             // the servers have confirmed that each statement uses it
	unused  []*Session       // that have it, and are no part of the transaction yet
	missing map[string]error // why shards that own rows lack it
	// locksFirst says that the transaction has begun with a LOCK that blocks writers (latesnapshot.go).
	locksFirst bool
}

func (tx *Transaction) aboveReadCommitted() bool {
	return tx.c.dialect.modes.With(tx.modes).Isolation == plan.HigherIsolation
}

// locksBeforeSnapshot reports whether nothing of the sidecar's may take a snapshot ahead of a statement. LOCK takes
// none, so that the queries behind it see all that the writers have done for which it has waited.
func (tx *Transaction) locksBeforeSnapshot(st *plan.Statement) bool {
	return st != nil && st.BlocksWriters && tx.aboveReadCommitted()
}

// shareSnapshot precedes each statement.
func (tx *Transaction) shareSnapshot(st *plan.Statement, p exec.Placement) error {
	if tx.snapshot.under != nil || !tx.aboveReadCommitted() || tx.standingOverride().Shard != "" {
		return nil
	}
	spreads := p.Method != plan.NoMethod
	if b := tx.c.batch; !tx.open() && !spreads && !b.Block && (b.Synced || tx.c.front.EndsBatch()) {
		return nil // the statement is the whole transaction
	}
	t := tx.m.topology()
	if t.HomeOwnsAll() {
		tx.snapshot.under = t
		return nil
	}
	if tx.m.cfg.ConsistentReads {
		if err := needsFormat3(t); err != nil {
			return err
		}
	}
	shards := exec.ShardsWith(t, nil)
	if shards[0] != t.Home() {
		shards = slices.Insert(shards, 0, t.Home())
	}
	switch {
	case tx.oneShard && !tx.m.cfg.ConsistentReads:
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

// keepToOneShard is shareSnapshot under the hint "one shard". The first statement that needs a shard chooses it.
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

// keepTo is for a transaction that has or will have its snapshot without the barrier, and so may read only one shard.
func (v *commonSnapshot) keepTo(shard string, t *topology.Topology, shards []string, refusal error) {
	*v = commonSnapshot{under: t, missing: map[string]error{}}
	for _, name := range shards {
		if name != shard {
			v.missing[name] = refusal
		}
	}
}

// take leaves out a shard that cannot take part, so that only a statement which needs it fails.
func (v *commonSnapshot) take(tx *Transaction, t *topology.Topology, shards []string) (err error) {
	c := tx.c
	*v = commonSnapshot{under: t, fixed: true, missing: map[string]error{}}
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

// begin takes a session on each of the shards that is not missing.
func (v *commonSnapshot) begin(c *Client, shards []string) error {
	for _, name := range shards {
		if v.missing[name] != nil {
			continue
		}
		s, err := c.acquireForTransaction(name, request{shared: c.tx.mayFillCache()})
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

// takeBehindBarrier begins the client's transaction in the sessions, all of which have closed the barrier.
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
			v.fixed = false // the role's default has just changed
		}
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	closeFailed(holding)
	return cmp.Or(late, cmp.Or(errs...))
}

// admit returns why a shard cannot be used under the present topology.
func (v *commonSnapshot) admit(shard string, t *topology.Topology) error {
	switch {
	case v.under == nil:
		return nil
	case v.missing[shard] != nil:
		return v.missing[shard]
	case t == v.under || shard == t.Home():
		return nil
	case slices.Contains(exec.ShardsWith(t, nil), shard) && !slices.Contains(exec.ShardsWith(v.under, nil), shard):
		return sqlerr.Conflict(shard, "it has got rows since the transaction's snapshot")
	}
	return nil
}

// use takes the session on a shard from the unused ones. It returns nil if there is none.
func (v *commonSnapshot) use(shard string) *Session {
	s := onShard(v.unused, shard)
	v.unused = slices.DeleteFunc(v.unused, func(other *Session) bool { return other == s })
	return s
}

// drop gives the unused sessions back, and forgets the snapshot.
func (v *commonSnapshot) drop(tx *Transaction) {
	tx.releaseUnused(v.unused)
	*v = commonSnapshot{}
}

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
