package mover

import (
	"cmp"
	"context"
	"time"

	"ringside/internal/wait"
	"ringside/shard"
)

// restPatience is how long a step waits for fenced transactions before the part names one, and looks at the shards and
// its journal again.
const restPatience = 500 * time.Millisecond

// endRestSQL ends a shard's rest, which the claim has done unless the shard was restored since. Its result says that a
// transaction may still have the fence. The step's trigger asks again, after the rename has committed.
const endRestSQL = `select ringside.rest_holder() is not null from ringside.name_rest('rests_not')`

// awaitRest precedes the step that first changes a shard's owners. It waits, without a lock and without a limit, for
// the transactions that hold the fence of shard/origin/sql/45-rest.sql. The shard would refuse the step meanwhile, so
// this only spares the errors, and tells the operator why the part waits.
func (j *job) awaitRest(ctx context.Context, s *side) error {
	if err := s.open(ctx); err != nil {
		return err
	}
	ctx, cancel := j.bounded(ctx)
	defer cancel()
	for began := time.Now(); time.Since(began) < restPatience; {
		var held bool
		err := s.conn.QueryRow(ctx, endRestSQL).Scan(&held)
		if code(err) == "42883" { // a shard before schema 17 never rests
			return nil
		}
		if err != nil || !held {
			return s.blame(err)
		}
		if err := wait.Sleep(ctx, max(pollingPause, time.Since(began)/4)); err != nil {
			return err
		}
	}
	holder := j.holder(ctx, s.shard, `l.relation = pg_catalog.to_regclass('ringside.rest')`)
	j.holdUp(cmp.Or(holder, "an open transaction on shard "+s.shard+" is in the way: let it finish"))
	return shard.ErrMoveState
}
