package origin

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
)

// Columns describes a keyspace's table on a shard anew, which also brings Problems up to date, and returns the sorted
// names of its columns; none if there is no such table. It gives way to requests, so it fails on a shard that is busy.
func (f *Fleet) Columns(ctx context.Context, shardName, table string) ([]string, error) {
	p, err := f.pool(shardName)
	if err != nil {
		return nil, err
	}
	var names []string
	err = p.run(ctx, pgpool.Background, func(ctx context.Context, conn *pgx.Conn) error {
		t, err := p.describe(ctx, conn, table, true)
		if err == nil {
			names = slices.Sorted(maps.Keys(t.columns))
		}
		return err
	})
	return names, err
}
