package pgpool

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A session can see a commit that a synchronous standby lacks: after the wait for the standby was cancelled, after a
// restart, or if the commit did not ask to wait. So neither a successful COMMIT nor a read proves that a fact survives a
// failover. A later commit whose wait has ended does, because a standby receives the WAL in order.

const (
	// LockDurable is the class of the advisory lock, key 0, of AwaitDurable. No timeout ends a commit's wait for a
	// standby, and neither does the loss of its client. With the lock, only one abandoned session is left waiting.
	LockDurable = 0x52530020
	// cancelledWaitKey is where a connection notes the warning of a cancelled wait.
	cancelledWaitKey = "ringside.cancelled_wait"
)

// ErrNotDurable means that a server has committed without the confirmation of its synchronous standby.
var ErrNotDurable = errors.New("the synchronous standby has not confirmed the commit")

// durableSQL is one transaction. It writes a message, since a commit that has written nothing does not wait.
var durableSQL = fmt.Sprintf(`select pg_catalog.set_config('lock_timeout', '0', true),
	pg_catalog.set_config('client_min_messages', 'warning', true),
	case when pg_catalog.current_setting('synchronous_commit') in ('off', 'local')
		then pg_catalog.set_config('synchronous_commit', 'on', true) end,
	pg_catalog.pg_advisory_xact_lock(%d, 0), pg_catalog.pg_logical_emit_message(true, 'ringside_durable', '')`,
	LockDurable)

// AwaitDurable returns nil once all WAL that the server has written so far is on its disk and on its synchronous
// standbys, if it has any. It does not wait for asynchronous ones. ctx should have a deadline.
//
// conn must come from Configure, and be outside of a transaction. The caller must have read or written the fact that it
// relies on through the same conn: another connection may lead to a server that was promoted in between.
func AwaitDurable(ctx context.Context, conn *pgx.Conn) error {
	if conn.PgConn().TxStatus() != 'I' {
		return errors.New("cannot wait for a standby inside a transaction")
	}
	notes := conn.PgConn().CustomData()
	delete(notes, cancelledWaitKey)
	if _, err := conn.Exec(ctx, durableSQL); err != nil {
		return err
	}
	if _, cancelled := notes[cancelledWaitKey]; cancelled {
		return ErrNotDurable
	}
	return nil
}

// noteCancelledWait implements pgconn.Config.OnNotice. The warning has no code of its own, and its text is translated.
func noteCancelledWait(conn *pgconn.PgConn, n *pgconn.Notice) {
	if n.Routine == "SyncRepWaitForLSN" {
		conn.CustomData()[cancelledWaitKey] = true
	}
}
