package catalog

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// OnSession lends f a session on the catalog's server, for at most Timeout, with the epoch that this session has read:
// 0 if there is no topology. f may be called twice, and must return only errors of the session.
func (c *Catalog) OnSession(ctx context.Context, f func(ctx context.Context, conn *pgx.Conn, epoch uint64) error) error {
	return c.call(ctx, "ask its server", true, func(ctx context.Context) error {
		return c.db.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
			var epoch int64
			if err := conn.QueryRow(ctx, `select coalesce(max(epoch), 0) from ringside.catalog`).Scan(&epoch); err != nil {
				return err
			}
			return f(ctx, conn.Conn(), uint64(epoch))
		})
	})
}
