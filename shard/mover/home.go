package mover

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// atHome reports whether the part only lets a key's override begin, or end, to name the shard that has it already.
func (j *job) atHome() bool { return j.spec.From == j.spec.To }

func (p *part) nextAtHome(ctx context.Context) (shard.MoveStep, error) {
	row, err := p.from.look(ctx)
	return shard.NextHomeStep(row, p.token, p.cancel.Load() || p.fault != nil, p.publication.published), err
}

func (p *part) actAtHome(ctx context.Context, step shard.MoveStep) error {
	switch step {
	case shard.MoveWait:
		return shard.ErrMoveTaken
	case shard.MoveClaimFrom:
		return p.from.claim(ctx)
	case shard.MoveEnlist:
		if err := p.awaitRest(ctx, p.from); err != nil {
			return err
		}
		return p.from.step(ctx, step, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
			if err := p.beginKey(ctx, tx, p.from, step); err != nil {
				return err
			}
			return begins(ctx, tx)
		})
	case shard.MovePublish:
		return p.publication.publish(ctx)
	case shard.MoveRestore:
		return p.from.step(ctx, step, stepTimeout, func(ctx context.Context, tx pgx.Tx) error { return p.settleOwners(ctx, p.from, tx, shard.MoveForget) })
	}
	return nil
}
