package origin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard/internal/ownership"
)

// Ownership asks a shard which vnodes and shard keys it serves, at low priority.
func (f *Fleet) Ownership(ctx context.Context, name string) (s *ownership.Shard, err error) {
	err = f.runOn(ctx, name, pgpool.Background, func(ctx context.Context, conn *pgx.Conn) (err error) {
		s, err = ownership.Read(ctx, conn, name)
		return err
	})
	return s, err
}
