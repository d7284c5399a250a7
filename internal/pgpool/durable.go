package pgpool

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A session can see a commit that a synchronous standby lacks: after the wait for the standby was cancelled, after a
// restart, or if the commit did not ask to wait. So neither a successful COMMIT nor a read proves that a fact survives
// a failover. A later commit whose wait has ended does, because a standby receives the WAL in order.

const (
	// LockDurable is the class of the advisory lock, key 0, of AwaitDurable. No timeout ends a commit's wait for a
	// standby, and neither does the loss of its client. With the lock, only one abandoned session is left waiting.
	LockDurable = 0x52530028
	// cancelledWaitKey is where a connection notes the warning of a cancelled wait.
	cancelledWaitKey = "ringside.cancelled_wait"
)

// ErrNotDurable means that a server has committed without the confirmation of its synchronous standby.
var ErrNotDurable = errors.New("the synchronous standby has not confirmed the commit")

// SynchronousSQL makes the present transaction's COMMIT or PREPARE wait for the disk and the synchronous standbys, and
// warn if that wait is cancelled, whatever the session's settings are. It is a SELECT to which columns may be appended.
const SynchronousSQL = `select case when pg_catalog.current_setting('client_min_messages') = 'error'
		then pg_catalog.set_config('client_min_messages', 'warning', true) end,
	case when pg_catalog.current_setting('synchronous_commit') in ('off', 'local')
		then pg_catalog.set_config('synchronous_commit', 'on', true) end`

// CancelledWaitRoutine is the field Routine of that warning, which has no code of its own and a translated text.
const CancelledWaitRoutine = "SyncRepWaitForLSN"

// durableSQL is one transaction. A write must be appended, since a commit that has written nothing does not wait.
var durableSQL = fmt.Sprintf(SynchronousSQL+`, pg_catalog.set_config('lock_timeout', '0', true),
	pg_catalog.pg_advisory_xact_lock(%d, 0), `, LockDurable)

// AwaitDurable returns nil once all WAL that the server has written so far is on its disk and on its synchronous
// standbys, if it has any. It does not wait for asynchronous ones. ctx should have a deadline.
//
// conn must come from Configure, and be outside of a transaction. The caller must have read or written the fact that it
// relies on through the same conn: another connection may lead to a server that was promoted in between.
func AwaitDurable(ctx context.Context, conn *pgx.Conn) error {
	if conn.PgConn().TxStatus() != 'I' {
		return errors.New("cannot wait for a standby inside a transaction")
	}
	return Confirmed(conn, func() error {
		return FirstOffered(conn, func(write string) error {
			_, err := conn.Exec(ctx, durableSQL+write)
			return err
		}, EmitMessageSQL, WriteWALSQL)
	})
}

// Confirmed calls commit, which commits a transaction with SynchronousSQL on conn. It returns ErrNotDurable if the wait
// for the standby was cancelled.
func Confirmed(conn *pgx.Conn, commit func() error) error {
	notes := conn.PgConn().CustomData()
	delete(notes, cancelledWaitKey)
	if err := commit(); err != nil {
		return err
	}
	if _, cancelled := notes[cancelledWaitKey]; cancelled {
		return ErrNotDurable
	}
	return nil
}

// noteCancelledWait implements pgconn.Config.OnNotice.
func noteCancelledWait(conn *pgconn.PgConn, n *pgconn.Notice) {
	if n.Routine == CancelledWaitRoutine {
		conn.CustomData()[cancelledWaitKey] = true
	}
}
