package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/catalog"
)

// act makes one step.
func (p *part) act(ctx context.Context, step shard.MoveStep, s shard.MoveSight) error {
	if !p.atHome() && !p.takeTurn(ctx, step) {
		return shard.ErrMoveState
	}
	if err := p.requireDurable(ctx, step); err != nil {
		return err
	}
	failpoint.At(failpoint.BeforeMove(step.String()))
	if p.atHome() {
		return p.actAtHome(ctx, step)
	}
	switch step {
	case shard.MoveWait:
		if s.To.Token > p.token || s.From.Token > p.token {
			return shard.ErrMoveTaken
		}
		if s.Lost {
			return wait.Sleep(ctx, afterError)
		}
		return wait.Sleep(ctx, glance)
	case shard.MoveClaimTo:
		return p.to.claim(ctx)
	case shard.MoveClaimFrom:
		return p.from.claim(ctx)
	case shard.MoveExpect:
		if err := p.awaitCopies(ctx); err != nil {
			return err
		}
		return p.expect(ctx)
	case shard.MoveEnlist:
		return p.enlist(ctx)
	case shard.MoveCapture:
		return p.from.barrier(ctx, step, nil)
	case shard.MoveCopy:
		return p.within(ctx, p.copy)
	case shard.MoveCatchUp:
		return p.within(ctx, p.catchUp)
	case shard.MoveCompare:
		return p.within(ctx, p.compareAll)
	case shard.MoveHold:
		if err := p.within(ctx, p.checkSequences); err != nil {
			return err
		}
		if err := p.checkLinks(ctx); err != nil {
			return err
		}
		return p.hold(ctx)
	case shard.MoveFreeze:
		err := p.within(ctx, p.polish)
		if err == nil {
			err = p.readSharded(ctx)
		}
		if err == nil {
			err = p.requireCopies(ctx) // by the latest topology, which readSharded has brought
		}
		if why, ok := errors.AsType[*putOff](err); ok {
			return cmpErr(p.later(ctx, why), shard.ErrMoveState)
		}
		if err != nil || !p.compared {
			return cmpErr(err, shard.ErrMoveState)
		}
		return p.freeze(ctx)
	case shard.MoveSettle:
		return p.settleInTime(ctx)
	case shard.MoveClose:
		return p.closeSource(ctx)
	case shard.MoveCommit:
		return p.commit(ctx)
	case shard.MoveThaw:
		return p.thaw(ctx)
	case shard.MoveGive:
		return p.from.step(ctx, step, stepTimeout, p.from.markIntact)
	case shard.MovePublish:
		return p.publish(ctx)
	case shard.MoveRelease:
		return p.letGo(ctx, s.Lost)
	case shard.MoveClean:
		return p.clean(ctx)
	case shard.MoveForget:
		return p.to.step(ctx, step, stepTimeout, func(ctx context.Context, tx pgx.Tx) error { return p.settleOwners(ctx, p.to, tx, step) })
	case shard.MoveCancel:
		return p.to.step(ctx, step, stepTimeout, nil)
	case shard.MoveRestore:
		return p.restore(ctx)
	case shard.MoveWipe:
		return p.wipe(ctx)
	case shard.MoveStuck:
		p.holdUp(fmt.Sprintf("the two shards contradict each other (shard %s says %q, shard %s says %q), so one has lost commits: "+
			"run ringside move verify --repair", p.spec.From, s.From.State, p.spec.To, s.To.State))
		return wait.Sleep(ctx, afterError)
	}
	return nil
}

func (p *part) publish(ctx context.Context) error {
	err := p.deps.Publish(ctx, p.token, p.spec.NewPart)
	if errors.Is(err, catalog.ErrDeposed) {
		return shard.ErrMoveTaken
	}
	p.published = err == nil
	return err
}

// within describes the tables before what needs them.
func (p *part) within(ctx context.Context, do func(ctx context.Context) error) error {
	if err := p.describeTables(ctx); err != nil {
		return err
	}
	if err := p.narrow(ctx); err != nil {
		return err
	}
	return do(ctx)
}

func (p *part) describeTables(ctx context.Context) error {
	if p.tables != nil {
		return nil
	}
	return p.checkTables(ctx)
}

// expect makes what is moved incoming on the destination.
func (p *part) expect(ctx context.Context) error {
	if err := p.describeTables(ctx); err != nil {
		return err
	}
	return p.to.step(ctx, shard.MoveExpect, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		var err error
		if p.spec.Key != "" {
			err = p.beginKey(ctx, tx, p.to, shard.MoveExpect)
		} else {
			err = p.expectVnodes(ctx, tx)
		}
		if err == nil {
			err = p.writeManifest(ctx, tx)
		}
		if err != nil {
			return err
		}
		return begins(ctx, tx)
	})
}

// enlist puts it under the part on the source.
func (p *part) enlist(ctx context.Context) error {
	if err := p.to.open(ctx); err != nil {
		return err
	}
	return p.from.step(ctx, shard.MoveEnlist, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		var err error
		if p.spec.Key != "" {
			err = p.beginKey(ctx, tx, p.from, shard.MoveEnlist)
		} else {
			err = p.enlistVnodes(ctx, tx)
		}
		if err != nil {
			return err
		}
		return begins(ctx, tx)
	})
}

func numbersOf(vnodes []uint16) []int32 {
	out := make([]int32, len(vnodes))
	for i, v := range vnodes {
		out[i] = int32(v)
	}
	return out
}

// copy copies pages for a moment.
func (p *part) copy(ctx context.Context) error {
	if p.copier == nil {
		at, err := p.recall(ctx)
		if err != nil {
			return err
		}
		p.copier = p.pager(at, p.tables, &p.scope, copying)
	}
	for begun := time.Now(); time.Since(begun) < copyFor; {
		if err := p.breathe(ctx); err != nil {
			return err
		}
		begun := time.Now()
		next, ok, err := p.copier.plan(ctx, p.from)
		if err != nil {
			return err
		}
		if !ok {
			p.copier = nil
			return p.to.step(ctx, shard.MoveCopied, stepTimeout, nil)
		}
		logged, err := p.meterLog(ctx, p.to)
		if err != nil {
			return err
		}
		rows, bytes, took, err := p.copyPage(ctx, next)
		if collides(err) {
			// A value that must be unique has gone from a row that was copied to one of this page: the change of the former is noted.
			if err = p.catchUp(ctx); err == nil {
				rows, bytes, took, err = p.copyPage(ctx, next)
			}
		}
		if err != nil {
			return err
		}
		p.collided = 0
		p.copier.taken(next, took, p.page())
		p.count(func(g *gauge) {
			g.copied += rows
			g.sent += bytes
			g.why = ""
		})
		p.met.rows.Add(float64(rows))
		p.met.bytes.Add(float64(bytes))
		if err := logged(bytes); err != nil {
			return err
		}
		if err := p.afterPage(ctx, copying, rows, time.Since(begun)); err != nil {
			return err
		}
	}
	return nil
}

// hold makes both shards keep their view until the cut-over is over (I6).
func (p *part) hold(ctx context.Context) error {
	r := p.deps.Ring()
	p.loose = false
	for _, s := range []*side{p.to, p.from} {
		err := s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
			if err := s.leave(ctx, tx, shard.MoveHold); err != nil {
				return err
			}
			// A flush that is owed is of the vnodes that the shard has by the map: it goes first. So does one that nobody knows of yet, since the TRUNCATE is still to be
			// read from the source's log; there can be none from when changes have been captured (ringside.guard_truncate). Where nobody follows neither would ever come.
			tag, err := tx.Exec(ctx, `update ringside.view set cutover = $1 where epoch = $2 and phase = 3 and (cutover is null or cutover = $1)
	and not ($4 and exists (select from ringside.cdc where flush_due <> '{}'))
	and not ($4 and $3 and exists (select from ringside.cdc c join pg_catalog.pg_replication_slots r on r.slot_name = c.slot join ringside.part p on p.id = $1
		where coalesce(c.beat, '-infinity') < p.changed_at and p.changed_at <= clock_timestamp()))`, s.part, int64(r.Epoch), s.source, !p.deps.Unfollowed)
			if err != nil || tag.RowsAffected() > 0 {
				return err
			}
			facts, err := s.viewFacts(ctx, tx)
			return cmpErr(err, &putOff{facts.obstacle(s.shard, r.Epoch, s.source, !p.deps.Unfollowed)})
		})
		if why, ok := errors.AsType[*putOff](err); ok {
			p.holdUp(why.Error())
			p.next = time.Now().Add(p.cfg.Retry)
			return p.unpin(ctx)
		}
		if err != nil {
			return err
		}
	}
	p.held = true
	return nil
}

var errNotNow = errors.New("a shard's view was not held, or a session was lost, since the rows were compared")

// errOwed: those who read by the new map would not be told to keep away from the copies.
var errOwed = errors.New("cached copies of its rows are still to be deleted (the shard's outbox)")

// unpin lets both shards change their views again.
func (p *part) unpin(ctx context.Context) error {
	p.held = false
	for _, s := range []*side{p.from, p.to} {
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
	p.loose = true
	return nil
}

// later puts the next attempt at a cut-over off.
func (p *part) later(ctx context.Context, why error) error {
	p.pause = wait.Backoff(p.pause, p.cfg.Retry, 16*p.cfg.Retry)
	p.next = time.Now().Add(p.pause)
	p.setBack(fmt.Sprintf("the cut-over is tried again: %v", why))
	p.met.attempts.WithLabelValues("put off").Inc()
	return p.unpin(ctx)
}

// restore makes the vnodes the source's own again.
func (p *part) restore(ctx context.Context) error {
	return p.from.barrier(ctx, shard.MoveRestore, func(ctx context.Context, tx pgx.Tx) error {
		return p.settleOwners(ctx, p.from, tx, shard.MoveRestore)
	})
}

// clean deletes the rows that have moved from the source, then forgets the part there.
func (p *part) clean(ctx context.Context) error {
	if err := p.from.transaction(ctx, stepTimeout, p.from.unmarkIntact); err != nil {
		return err
	}
	if err := p.delete(ctx, p.from, shard.MoveClean); err != nil {
		return err
	}
	p.tellOthers(ctx)
	return p.from.step(ctx, shard.MoveClean, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		return p.settleOwners(ctx, p.from, tx, shard.MoveClean)
	})
}

// wipe deletes what was copied in vain from the destination, then forgets the part there.
func (p *part) wipe(ctx context.Context) error {
	if err := p.delete(ctx, p.to, shard.MoveWipe); err != nil {
		return err
	}
	return p.to.step(ctx, shard.MoveWipe, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		return p.settleOwners(ctx, p.to, tx, shard.MoveWipe)
	})
}

// delete deletes the rows of the part from one shard, in small transactions.
func (p *part) delete(ctx context.Context, s *side, step shard.MoveStep) error {
	asked, cancel := p.bounded(ctx)
	defer cancel()
	tables, err := describe(asked, s.conn)
	if err != nil {
		return s.blame(err)
	}
	moved, err := p.readManifest(ctx)
	if err != nil {
		return err
	}
	tables = slices.DeleteFunc(tables, func(t table) bool { return !moved.has(s, &t) || t.ShardBy == "" || len(t.Key) == 0 })
	local := p.scope
	if local.without, err = apart(asked, s.conn, p.spec.Vnodes); err != nil { // the same on both, once they are known there
		return err
	}
	pages := p.pager(cursor{}, tables, &local, checking)
	for {
		begun := time.Now()
		next, ok, err := pages.plan(ctx, s)
		if err != nil || !ok {
			return err
		}
		var n int64
		start := time.Now()
		err = s.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
			if err := s.leave(ctx, tx, step); err != nil {
				return err
			}
			if next.table.muted() {
				if _, err := tx.Exec(ctx, mute); err != nil {
					return err
				}
			}
			where, checked := next.where+" and "+local.enlisted(next, s.part), time.Now()
			if err := checkOrphans(ctx, tx, tables, next.table, where); err != nil {
				return err
			}
			start = start.Add(time.Since(checked)) // a smaller page might not be checked any sooner
			tag, err := tx.Exec(ctx, `delete from `+next.table.Name+` where `+where)
			n = tag.RowsAffected()
			return err
		})
		if err != nil {
			return err
		}
		pages.taken(next, time.Since(start), p.page())
		if s.source {
			p.count(func(g *gauge) { g.deleted += n })
		}
		if err := p.afterPage(ctx, checking, n, time.Since(begun)); err != nil {
			return err
		}
	}
}
