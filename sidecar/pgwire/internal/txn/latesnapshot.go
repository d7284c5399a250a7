package txn

import (
	"cmp"
	"fmt"

	"ringside/internal/pgpool"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

// A transaction that begins with LOCK must take its snapshot after it has those locks. Its own sessions would take a
// snapshot by waiting for the barrier, so a second session on each shard closes the barrier for them.

var (
	// lacksSnapshotStatement returns whether the session whose advisory lock has the owner number $1 has yet to take
	// its snapshot.
	lacksSnapshotStatement = wire.Own(fmt.Sprintf(`select exists (
	select from pg_catalog.pg_locks l join pg_catalog.pg_stat_activity a on a.pid = l.pid and a.datid = l.database
	where l.locktype = 'advisory' and l.classid = %d and l.objid = $1::pg_catalog.int4 and a.backend_xmin is null)`,
		pgpool.LockOwner))
	// emptyQueryStatement is a query that does nothing but make its transaction take a snapshot.
	emptyQueryStatement = wire.Own("select")
)

// takeBehindLocks makes the sessions of tx on shards take snapshots that are consistent with each other. tx must have
// run nothing but LOCK so far. It borrows a second session on each shard, whose lock makes commits on several shards
// wait until all the snapshots are taken. It takes the sessions that tx lacks, and puts them into v.unused. It records
// a shard as unusable for tx (v.missing) if tx can get no session there, or if its session there already has a
// snapshot. t is recorded as the topology of the snapshots.
func (v *commonSnapshot) takeBehindLocks(tx *Transaction, t *topology.Topology, shards []string) error {
	c := tx.c
	var own, closers []*Session
	defer func() { c.returnBorrowed(closers) }()
	if err := tx.current.Settle(); err != nil {
		return err
	}
	missing := map[string]error{}
	for _, name := range shards {
		s := onShard(tx.sessions(), name)
		if s == nil {
			var err error
			if s, err = tx.newSession(name); err != nil {
				missing[name] = err
				continue
			}
			v.unused = append(v.unused, s)
		}
		tx.replayed.replay(s)
		own = append(own, s)
	}
	if err := cmp.Or(settleAll(own), c.task.Interrupted()); err != nil {
		return err
	}
	var lacking []*backend.Answer
	for _, s := range own {
		closer, err := c.borrow(s.Shard())
		if err != nil {
			return err
		}
		closers = append(closers, closer)
		lacking = append(lacking, closer.Ask(lacksSnapshotStatement, s.mark()))
	}
	barrier := newReadBarrier(c, closers)
	if _, err := barrier.close(); err != nil {
		return err
	}
	defer barrier.openAll()
	for i, s := range own {
		if !saidTrue(lacking[i]) {
			missing[s.Shard()] = errLateSnapshot
		}
		s.Post(emptyQueryStatement, wire.NoArguments)
	}
	if err := settleAll(own); err != nil {
		return err
	}
	for _, closer := range closers {
		// This fails if the server has ended the session, and so has opened the barrier too early.
		barrier.open(closer)
	}
	if err := settleAll(closers); err != nil {
		return err
	}
	v.takenUnder = t
	v.fixed = true
	v.missing = missing
	return nil
}
