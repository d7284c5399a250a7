package mover

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/catalog"
)

// publication follows the commit: it publishes the new shard map, and lets the views of both shards go.
type publication struct {
	*job
	published bool // by this driver: what it believes of the map may be old
	release   release
	aged      time.Time // when the grace period is over
}

// release is how far a part is with letting the views of its shards change again.
type release struct {
	epoch    uint64    // the source must come to it: its topology has the new map
	began    time.Time // when the source was let go, or was first found to be lost
	come     time.Time // when it was first seen to have come there
	from, to bool      // it was let go
	done     bool
}

func (p *publication) publish(ctx context.Context) error {
	err := p.deps.Publish(ctx, p.token, p.spec.NewPart)
	if errors.Is(err, catalog.ErrDeposed) {
		return shard.ErrMoveTaken
	}
	p.published = err == nil
	return err
}

// repeat has the map published again, after the catalog has lost it.
func (p *publication) repeat() { p.published = false }

// reset forgets all that followed a commit which a failover, or a repair, may have undone.
func (p *publication) reset() { p.published, p.release, p.aged = false, release{}, time.Time{} }

// graceOver reports whether the source may delete its rows.
func (p *publication) graceOver() bool { return !p.aged.IsZero() && time.Now().After(p.aged) }

// letGo is one look at letting go: the source's view first; the destination's when nobody can be using the former map any more, because that was
// longer ago than a view may be relied on. A source that is lost does not keep the destination's view where it is for longer than Config.Patience: while it is down its
// word expires everywhere, so that the cache is used by the former map only where when_shard_unreachable is serve. It is let go itself when it is back.
func (p *publication) letGo(ctx context.Context, lost bool) error {
	r, current := &p.release, p.deps.Ring()
	// A failover of the catalog can bring the former map back, until the source's view has a copy of the new one.
	if !current.has(p.spec.NewPart) {
		p.published, p.release = false, release{}
		return cmp.Or(wait.Sleep(ctx, glance), shard.ErrMoveState)
	}
	if !r.from && !lost {
		if err := p.drop(ctx, p.from); err != nil {
			return err
		}
		r.from, r.began = true, time.Time{}
	}
	if r.began.IsZero() {
		r.epoch, r.began = current.Epoch, time.Now()
	}
	view, asked := p.deps.View(p.spec.From)
	if r.from && r.come.IsZero() && view.Epoch >= r.epoch && asked.After(r.began) {
		r.come = time.Now()
	}
	waited := !r.come.IsZero() && time.Since(r.come) > p.cfg.ViewTTL+p.cfg.ViewTTL/4
	if !r.to && (waited || r.come.IsZero() && time.Since(r.began) > p.cfg.Patience && time.Since(asked) > p.cfg.Patience) {
		if err := p.drop(ctx, p.to); err != nil {
			return err
		}
		r.to = true
	}
	switch {
	case r.from && r.to:
		r.done, p.aged = true, time.Now().Add(p.cfg.Grace)
		return nil
	case lost:
		return wait.Sleep(ctx, afterError)
	case r.come.IsZero() && time.Since(r.began) > 2*p.cfg.ViewTTL:
		p.holdUp(behind(p.spec.From, p.viewOf(p.spec.From).Epoch, r.epoch))
	default:
		p.holdUp("")
	}
	return wait.Sleep(ctx, glance)
}

// drop lets the view of one shard change again, the source's only to an epoch that has the new map: a keeper may have heard of a change of the ring during the cut-over, and of
// nothing since.
func (p *publication) drop(ctx context.Context, s *side) error {
	needsNewMap := s.source && !failpoint.Without(failpoint.NewMap)
	return s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		if err := s.leave(ctx, tx, shard.MoveRelease); err != nil {
			return err
		}
		if needsNewMap {
			if _, err := tx.Exec(ctx, `update ringside.view set least_epoch = $2 where cutover = $1`, s.part, int64(p.deps.Ring().Epoch)); err != nil {
				return err
			}
		}
		return s.unpin(ctx, tx)
	})
}
