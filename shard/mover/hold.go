package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
	"ringside/shard"
)

// This file has the steps by which a cut-over makes both shards keep their views, and lets them go if it fails (I6).

// sourceServes is called whenever the driver finds the source serving. It fills in s.Ready and s.Held, and lets go of
// views that no freeze is about to need.
func (c *cutOver) sourceServes(ctx context.Context, s *shard.MoveSight) error {
	c.block.since, c.block.committing = time.Time{}, false
	s.Ready = s.To.Copied && c.ready(c.deps.Ring())
	// Otherwise a change of the ring that has begun meanwhile and the cut-over would wait for each other.
	c.held = c.held && s.Ready && s.Compared && !s.Cancel
	s.Held = c.held
	if ours := s.From.Token == c.token && s.To.Token == c.token; ours && !c.held && !c.loose {
		return c.unpin(ctx)
	}
	return nil
}

// ready reports whether a cut-over may be tried now.
func (c *cutOver) ready(r Ring) bool {
	if time.Now().Before(c.next) {
		return false
	}
	why := ""
	for _, name := range []string{c.spec.To, c.spec.From} {
		if v := c.viewOf(name); v.Epoch != r.Epoch || v.Phase != shard.Done {
			why = behind(name, v.Epoch, r.Epoch)
		}
	}
	if !r.Settled {
		why = "the ring of cache servers is changing: if this lasts, look for a failing server in ringside nodes"
	}
	if why != "" {
		c.holdUp(why)
	}
	return why == ""
}

// hold makes both shards keep their view until the cut-over is over (I6).
func (c *cutOver) hold(ctx context.Context) error {
	r := c.deps.Ring()
	c.loose = false
	for _, s := range []*side{c.to, c.from} {
		err := s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
			if err := s.leave(ctx, tx, shard.MoveHold); err != nil {
				return err
			}
			// A flush that is owed is of the vnodes that the shard has by the map: it goes first. So does one that
			// no sidecar knows of yet, since the TRUNCATE is still to be read from the source's log; there can be none
			// from when changes have been captured (ringside.guard_truncate). With no WAL reader neither would ever
			// come.
			tag, err := tx.Exec(ctx, `update ringside.view set cutover = $1 where epoch = $2 and phase = 3 and (cutover is null or cutover = $1)
	and not ($4 and exists (select from ringside.cdc where flush_due <> '{}'))
	and not ($4 and $3 and exists (select from ringside.cdc c join pg_catalog.pg_replication_slots r on r.slot_name = c.slot join ringside.part p on p.id = $1
		where coalesce(c.beat, '-infinity') < p.changed_at and p.changed_at <= clock_timestamp()))`, s.part, int64(r.Epoch), s.source, !c.deps.Unfollowed)
			if err != nil || tag.RowsAffected() > 0 {
				return err
			}
			facts, err := s.viewFacts(ctx, tx)
			return cmp.Or[error](err, &putOff{facts.obstacle(s.shard, r.Epoch, s.source, !c.deps.Unfollowed)})
		})
		if why, ok := errors.AsType[*putOff](err); ok {
			c.holdUp(why.Error())
			c.next = time.Now().Add(c.cfg.Retry)
			return c.unpin(ctx)
		}
		if err != nil {
			return err
		}
	}
	c.held = true
	return nil
}

// unpin lets both shards change their views again.
func (c *cutOver) unpin(ctx context.Context) error {
	c.held = false
	for _, s := range []*side{c.from, c.to} {
		err := s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
			if err := s.leave(ctx, tx, shard.MoveWait); err != nil {
				return err
			}
			return s.unpin(ctx, tx)
		})
		if err != nil {
			return err
		}
	}
	c.loose = true
	return nil
}

// later puts the next attempt at a cut-over off.
func (c *cutOver) later(ctx context.Context, why error) error {
	c.next = time.Now().Add(c.backOff())
	c.setBack(fmt.Sprintf("the cut-over is tried again: %v", why))
	c.met.attempts.WithLabelValues("put off").Inc()
	return c.unpin(ctx)
}

// backOff returns the pause after one more attempt that has kept writers waiting in vain.
func (c *cutOver) backOff() time.Duration {
	c.pause = wait.Backoff(c.pause, c.cfg.Retry, 16*c.cfg.Retry)
	return c.pause
}

// loosen lets the view of one shard change again while the other one cannot be asked, which may be for long: without
// both there is no cut-over. Nothing is committed then: the destination, as row says, is to own the vnodes, or the
// source has them and serves. It is tried again with the next look.
func (c *cutOver) loosen(ctx context.Context, s *side, row shard.MoveRow) {
	serves := shard.MoveIncoming
	if s.source {
		serves = shard.MoveOwned
	}
	if c.lone || row.State != serves || row.Token > c.token {
		return
	}
	if row.Token < c.token && s.claim(ctx) != nil {
		return
	}
	c.held = false
	c.lone = s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		now, err := readRow(ctx, tx, s.part, "for share")
		if err == nil {
			err = now.Applied(s.token)
		}
		if err != nil || now.State != serves {
			return err
		}
		return s.unpin(ctx, tx)
	}) == nil
}

// bothAnswer ends the outage for which loosen has acted.
func (c *cutOver) bothAnswer() { c.lone = false }
