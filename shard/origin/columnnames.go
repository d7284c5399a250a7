package origin

import (
	"context"
	"maps"
	"slices"

	"ringside/internal/pgpool"
)

// Columns describes a keyspace's table on a shard anew, which also brings Problems up to date, and returns the sorted
// names of its columns; none if there is no such table. It gives way to requests, so it fails on a shard that is busy.
func (f *Fleet) Columns(ctx context.Context, shardName, table string) ([]string, error) {
	p, err := f.pool(shardName)
	if err != nil {
		return nil, err
	}
	t, err := p.describeAnew(ctx, pgpool.Background, table)
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(t.columns)), nil
}
