package mover

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// A source that has given a part away is intact until it begins to delete the rows. Repair needs to know: a row that
// only the destination's copy has was deleted by a client if the source is intact, and may be the last one otherwise.
// The mark names the driver's token, so it lapses when an older build takes over, which would not remove it.

// intactSQL is the condition that a row of ringside.part has the mark.
const intactSQL = `copying is not distinct from jsonb_build_object('intact', token)`

func (s *side) markIntact(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `update ringside.part set copying = jsonb_build_object('intact', token) where id = $1`, s.part)
	return err
}

// inheritIntact passes the mark on to a driver that is about to claim the part.
func (s *side) inheritIntact(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `update ringside.part set copying = jsonb_build_object('intact', $2::bigint)
where id = $1 and token < $2 and `+intactSQL, s.part, int64(s.token))
	return err
}

func (s *side) unmarkIntact(ctx context.Context, tx pgx.Tx) error {
	if _, err := tx.Exec(ctx, `update ringside.part set copying = null where id = $1`, s.part); err != nil {
		return err
	}
	return s.leave(ctx, tx, shard.MoveClean)
}
