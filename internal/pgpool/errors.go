package pgpool

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard"
)

const codeTooManyConnections = "53300"

var (
	// errNoSlot means that the cluster's budget is used up at the moment. The server is saturated, not down.
	errNoSlot = fmt.Errorf("no session of the cluster's budget is free: %w", shard.ErrOverloaded)
	// ErrNoConnectPermit means that the connect semaphore stayed busy, so the server was not asked for a session.
	// IsNoSlot holds for it.
	ErrNoConnectPermit = fmt.Errorf("too many sessions are being opened: %w", errNoSlot)

	errPermitSpent = errors.New("the permit has been used or released")
)

// IsNoSlot reports whether a session could not be opened because there are too many: for the budget, for the
// server's own max_connections, or for a pooler's max_client_conn.
func IsNoSlot(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == codeTooManyConnections || errors.Is(err, errNoSlot) ||
		poolerSays(err, "no more connections allowed")
}

// isRoleLimit reports whether a login has exceeded its role's own connection limit. A full server gives the same
// SQLSTATE, and the message is translated, so only the routine tells them apart.
func isRoleLimit(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == codeTooManyConnections && pg.Routine == "InitializeSessionUserId"
}

// IsTimeout reports whether pgx or a context ran out of time.
func IsTimeout(err error) bool {
	return pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded)
}

// OpenError means that a caller was admitted, but opening its session failed or timed out. Unlike the other errors of
// Acquire, it says something about the server.
type OpenError struct {
	Err error // from pgx, or from Config.Verify
}

func (e *OpenError) Error() string { return e.Err.Error() }
func (e *OpenError) Unwrap() error { return e.Err }
