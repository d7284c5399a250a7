package pgpool

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// LockWait says that one process of a server waits for a lock because of another.
type LockWait struct {
	Waiter, Blocker string // see ClientSession.Process
	// These say that the process is a client session, of any sidecar.
	WaiterIsClient, BlockerIsClient bool
}

var lockWaitsSQL = fmt.Sprintf(`with clients as (select pid from %s and classid = %d)
select w.pid::text, blocker::text, w.pid in (table clients), blocker in (table clients)
from pg_catalog.pg_locks w, pg_catalog.unnest(pg_catalog.pg_blocking_pids(w.pid)) blocker where not w.granted`,
	ownLocksSQL, LockOwner)

// Process returns the pid that the session has on the server. Behind a proxy that is not PID.
func (s *ClientSession) Process() string { return s.process }

// LockWaits asks the server who waits for whom. It needs no client slot.
func (c *Clients) LockWaits(ctx context.Context) ([]LockWait, error) {
	if err := c.pool.Refusal(); err != nil {
		return nil, err
	}
	session, err := c.pool.Acquire(ctx, Control)
	if err != nil {
		return nil, err
	}
	defer session.Release()
	rows, _ := session.Conn().Query(ctx, lockWaitsSQL) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[LockWait])
}
