package catalog

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// SetLabel records the cluster's gossip label. It is the comment of the table ringside.catalog, where builds that know
// nothing of it leave it alone. The role must own that table, unless the label is recorded already.
func (c *Catalog) SetLabel(ctx context.Context, label string) error {
	const sql = `select format('comment on table ringside.catalog is %L', c) from concat('gossip.cluster: ', $1::text) c
where obj_description('ringside.catalog'::regclass, 'pg_class') is distinct from c`
	return c.call(ctx, "set the label", true, func(ctx context.Context) error {
		var comment string
		switch err := c.db.QueryRow(ctx, sql, label).Scan(&comment); {
		case errors.Is(err, pgx.ErrNoRows):
			return nil
		case err != nil:
			return err
		}
		_, err := c.db.Exec(ctx, comment)
		return err
	})
}
