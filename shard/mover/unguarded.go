package mover

import (
	"context"
	"time"

	"ringside/internal/wait"
)

// unguardedWait bounds the wait for transactions that may have skipped the guard, so that an idle one holds up no move.
const unguardedWait = 2 * time.Second

// unguardedSQL lists those transactions; with $1, only those among the given ones. A shard before schema 16 has none.
const unguardedSQL = `select coalesce(array_agg(l.virtualtransaction), '{}') from pg_catalog.pg_locks l
where l.relation = to_regclass('ringside.unguarded_vnode') and l.pid is not null
	and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = current_database())
	and ($1::text[] is null or l.virtualtransaction = any ($1))`

// awaitUnguarded precedes the capture. A plain write of release 156779b skips the guard unless its vnode is enlisted,
// and so cannot be noted. Its transaction would get 40001:
//
//  1. It writes a row, and skips the guard.
//  2. The mover enlists the row's vnode, and begins to capture.
//  3. The transaction is about to commit, and the shard finds that a note is missing.
//
// The transaction has its lock before it looks at the vnode, so one that is not listed here finds the vnode enlisted.
func (s *side) awaitUnguarded(ctx context.Context, limit time.Duration) error {
	if err := s.open(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit+stepTimeout)
	defer cancel()
	var open []string
	for began := time.Now(); ; {
		if err := s.conn.QueryRow(ctx, unguardedSQL, open).Scan(&open); err != nil {
			return s.blame(err)
		}
		if len(open) == 0 || time.Since(began) > limit {
			return nil
		}
		if err := wait.Sleep(ctx, pollingPause); err != nil {
			return err
		}
	}
}
