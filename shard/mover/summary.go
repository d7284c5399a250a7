package mover

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// summarizeAfter renews the summary of a shard's owners if a step has made it void. Without the summary a statement on
// several shards takes tens of milliseconds more, and its transaction may become too long for a cut-over to wait for.
func (j *job) summarizeAfter(ctx context.Context, step shard.MoveStep) {
	switch step {
	case shard.MoveEnlist, shard.MoveClean, shard.MoveRestore:
		j.summarize(ctx, j.from)
	case shard.MoveExpect, shard.MoveForget, shard.MoveWipe:
		j.summarize(ctx, j.to)
	case shard.MoveCompare: // of two parts that summarize at once, one skips its turn
		j.summarize(ctx, j.from)
		j.summarize(ctx, j.to)
	}
}

// summarize only saves time, so the move goes on after an error.
func (j *job) summarize(ctx context.Context, s *side) {
	err := s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `select ringside.summarize()`)
		return err
	})
	if err != nil {
		j.log.Debug("owners of vnodes not summarized", "shard", s.shard, "error", err)
	}
}
