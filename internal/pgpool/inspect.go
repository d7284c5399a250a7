package pgpool

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// LimitGrowth multiplies the time limit of a reading of the system catalogs that has run out of time. It is large,
// since the work of that attempt is lost.
const LimitGrowth = 4

// Inspect calls read with a connection of its own, outside of any budget. read must change nothing, and may take as
// long as the system catalogs need.
//
// o.StatementTimeout limits only the first attempt. One that runs out of time is repeated with a longer one, over a
// new connection. So Inspect ends when the server is gone or silent, since it then cannot connect.
func Inspect(ctx context.Context, dsn string, o Options, read func(context.Context, *pgx.Conn) error) error {
	for ; ; o.StatementTimeout *= LimitGrowth {
		if outlasted, err := inspectOnce(ctx, dsn, o, read); !outlasted || ctx.Err() != nil {
			return err
		}
	}
}

// inspectOnce reports whether read has failed because its time was over.
func inspectOnce(
	ctx context.Context, dsn string, o Options, read func(context.Context, *pgx.Conn) error,
) (outlasted bool, _ error) {
	connecting, cancel := context.WithTimeout(ctx, max(o.StatementTimeout, o.ConnectTimeout))
	defer cancel()
	conn, err := Connect(connecting, dsn, o)
	if err != nil {
		return false, err
	}
	deadline := time.Now().Add(o.StatementTimeout)
	ctx, cancel = context.WithDeadline(ctx, deadline)
	defer cancel()
	defer func() { _ = conn.Close(ctx) }() // it has only read
	err = read(ctx, conn)
	pg, answered := errors.AsType[*pgconn.PgError](err)
	return (IsTimeout(err) || answered && pg.Code == "57014") && !time.Now().Before(deadline), err
}
