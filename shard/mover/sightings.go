package mover

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
	"ringside/shard/internal/standby"
)

// sightings passes the standbys without a slot on from one driver of a part to the next, in the destination's
// ringside.part. The next driver could not see one that has disconnected, and would not wait for it (I13).
type sightings struct {
	loaded bool
	stored []standby.Sighting
}

// sync gives the tracker what earlier drivers have stored. If mayWrite, it also stores what the tracker knows.
func (s *sightings) sync(ctx context.Context, tracker *standby.Tracker, to *side, mayWrite bool) error {
	if !s.loaded {
		const sql = `select coalesce((select copying -> 'standbys' from ringside.part where id = $1), '[]')`
		if err := to.conn.QueryRow(ctx, sql, to.part).Scan(&s.stored); err != nil {
			return to.blame(err)
		}
		tracker.Recall(s.stored)
		s.loaded = true
	}
	known := tracker.Sightings()
	if !mayWrite || slices.Equal(known, s.stored) {
		return nil
	}
	err := to.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `update ringside.part
set copying = coalesce(copying, '{}') || jsonb_build_object('standbys', $2::jsonb) where id = $1`, to.part, known)
		if err != nil {
			return err
		}
		return to.leave(ctx, tx, shard.MoveWait)
	})
	if err == nil {
		s.stored = known
	}
	return err
}
