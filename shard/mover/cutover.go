package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/standby"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/origin"
)

// This file has the steps during which writers wait. Each round trip counts, so the driver sends batches, and does not
// look at the shards between steps that succeed:
//
//	freeze  1
//	settle  1, and 2 more if rows have changed (settle.go)
//	close   1
//	commit  2, of which the first also asks for the source's standbys

// freezeSQL freezes the source unless something is in the way, and says what. It raises no error, since it is polled.
// Its snapshot is younger than the lock, which the statement before it has tried to take.
const freezeSQL = `with facts as (
	select current_setting('ringside.locked')::boolean as locked,
		exists (select from ringside.view where cutover = %[1]d) as held,
		count(*) as owed, coalesce(extract(epoch from clock_timestamp() - min(at)), 0)::bigint as seconds
	from ringside.outbox where (select o.move_id from ringside.owner o where o.vnode = shard_vnode) = %[1]d
		or shard_vnode in (select k.vnode from ringside.override k where k.move_id = %[1]d)
		or position('` + tabletoken.Prefix + `'::bytea in key) = 1 -- a token stands for any row
), frozen as (
	update ringside.part set state = 'frozen', changed_at = clock_timestamp() from facts
	where %[2]s and locked and held and owed = 0 returning id
)
select exists (select from frozen), locked, held, owed, seconds from facts`

// freeze stops writes on the source.
func (p *part) freeze(ctx context.Context) error {
	p.count(func(g *gauge) { g.attempts++ })
	p.settled = false
	err := retryLock(ctx, func(queue bool) error { return p.tryFreeze(ctx, queue) })
	switch {
	case errors.Is(err, errBusy):
		return p.later(ctx, errors.New(p.busy(ctx)))
	case errors.Is(err, errNotNow), errors.Is(err, errOwed):
		return p.later(ctx, err)
	}
	return err
}

func (p *part) tryFreeze(ctx context.Context, queue bool) error {
	after, err := p.from.row.After(shard.MoveFreeze, p.token)
	if err != nil {
		return err
	}
	var b batch
	b.begin(stepTimeout)
	if queue {
		b.add(`set local lock_timeout = ` + milliseconds(queuedTime))
		b.add(fmt.Sprintf(`select pg_advisory_xact_lock(%d, 0)`, origin.LockGlobal))
	}
	b.add(fmt.Sprintf(`select set_config('ringside.locked', pg_try_advisory_xact_lock(%d, 0)::text, true)`,
		origin.LockGlobal))
	outcome := b.add(fmt.Sprintf(freezeSQL, p.spec.ID, p.from.unchanged()))
	b.add(`commit`)
	sent := time.Now()
	if err := p.from.send(ctx, stepTimeout, &b); err != nil {
		if p.from.conn.IsClosed() { // it may be frozen
			p.frozen = sent
		}
		return err
	}
	var frozen, locked, held bool
	var owed, seconds int64
	switch err := outcome.scan(&frozen, &locked, &held, &owed, &seconds); {
	case err != nil:
		return err
	case frozen:
		p.frozen, p.from.row, p.rowsKnown = sent, after, true
		return nil
	case !locked:
		return errBusy
	case !held:
		return errNotNow
	case owed > 0:
		return p.outboxReason(owed, time.Duration(seconds)*time.Second)
	}
	return shard.ErrMoveState
}

// closeSource stops reads on the source.
func (p *part) closeSource(ctx context.Context) error {
	var b batch
	b.begin(p.cfg.Block)
	after, err := b.change(p.from, shard.MoveClose)
	if err != nil {
		return err
	}
	b.add(`commit`)
	mark := b.begin(p.cfg.Block) // a standby that has this transaction's message has the commit before it
	b.add(`commit`)
	if err := p.from.send(ctx, p.cfg.Block, &b); err != nil {
		p.settled = false // it may be closed, at an unknown position
		return err
	}
	p.from.row, p.rowsKnown = after, true
	return mark.scan(&p.closedAt)
}

// awaitClosed waits until the source's standbys know that it is closed. Otherwise one of them could be promoted, and
// serve the rows beside the destination.
func (p *part) awaitClosed(ctx context.Context) error {
	for {
		now, err := standby.List(ctx, p.from.conn)
		if err != nil {
			return err
		}
		last, behind := firstBehind(p.sourceStandbys, now, p.closedAt)
		if !behind {
			return nil
		}
		if p.late() {
			return &putOff{fmt.Sprintf("after %v (limits.move_cutover) %s",
				p.cfg.Block, last.Reason("shard "+p.spec.From, p.closedAt))}
		}
		if err := wait.Sleep(ctx, pollingPause); err != nil {
			return err
		}
	}
}

// firstBehind returns a standby that lacks a position, of those that are connected now or were before the cut-over. A
// slot that has kept up without a connection is advanced by a tool, too seldom for writers to wait for it. Pure.
func firstBehind(before, now []standby.Standby, position int64) (standby.Standby, bool) {
	for _, s := range now {
		if s.Connected && s.Flushed < position {
			return s, true
		}
	}
	for _, s := range before {
		if s.Connected && !slices.ContainsFunc(now, func(n standby.Standby) bool { return n.ID == s.ID && n.Connected }) {
			s.Connected = false
			return s, true
		}
	}
	return standby.Standby{}, false
}

// commit is the commit point.
func (p *part) commit(ctx context.Context) error {
	p.settled = false // if it fails, it is not tried again but undone, unless it was made
	if err := p.beginCommit(ctx); err != nil {
		p.to.rollBack(ctx)
		if why, later := errors.AsType[*putOff](err); later {
			p.undone, p.rowsKnown = why, !p.to.conn.IsClosed()
			return shard.ErrMoveState
		}
		return err
	}
	p.committing = true
	var b batch
	b.add(`commit`)
	if err := p.to.send(ctx, stepTimeout, &b); err != nil {
		return err
	}
	blocked := time.Since(p.frozen)
	p.frozen = time.Time{}
	p.count(func(g *gauge) { g.blocked, g.setback = blocked, "" })
	p.met.blocked.Observe(blocked.Seconds())
	p.met.attempts.WithLabelValues("committed").Inc()
	p.log.Info("vnodes have changed their shard", "vnodes", len(p.spec.Vnodes), "blocked", blocked.Round(time.Millisecond))
	return nil
}

// beginCommit leaves only COMMIT to be sent to the destination.
func (p *part) beginCommit(ctx context.Context) error {
	var b batch
	b.begin(stepTimeout)
	if _, err := b.change(p.to, shard.MoveCommit); err != nil {
		return err
	}
	held := b.add(fmt.Sprintf(`select from ringside.view where cutover = %d`, p.spec.ID))
	_, err := onBoth(ctx, p, func(ctx context.Context, s *side) (struct{}, error) {
		if s.source {
			return struct{}{}, p.awaitClosed(ctx)
		}
		return struct{}{}, s.send(ctx, stepTimeout, &b)
	})
	// Another session cannot vouch for what was compared.
	if err == nil && (len(held.rows) == 0 || p.from.sessions+p.to.sessions != p.sessions) {
		return errNotNow
	}
	return err
}

// thaw lets the source take writes again. It goes by the row that the driver has last seen.
func (p *part) thaw(ctx context.Context) error {
	p.settled = false // if it fails it may have been made all the same: then nothing is to be committed
	var b batch
	b.begin(stepTimeout)
	if _, err := b.change(p.from, shard.MoveThaw); err != nil {
		return err
	}
	b.add(fmt.Sprintf(`update ringside.view set cutover = null where cutover = %d`, p.spec.ID))
	b.add(`commit`)
	if err := p.from.send(ctx, stepTimeout, &b); err != nil {
		return err
	}
	if !p.frozen.IsZero() {
		p.count(func(g *gauge) { g.blocked = time.Since(p.frozen) })
	}
	p.frozen, p.committing = time.Time{}, false
	why := cmpErr(p.undone, p.tooSlow())
	p.undone = nil
	return p.later(ctx, why)
}

// lookAndThaw is thaw after a step whose outcome is unknown. It does not need the destination.
func (p *part) lookAndThaw(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	p.rowsKnown = false
	if _, err := p.from.look(ctx); err != nil {
		return err
	}
	return p.thaw(ctx)
}
