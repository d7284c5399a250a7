package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/failpoint"
	"ringside/internal/wait"
	"ringside/shard"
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
		for _, s := range []*side{p.from, p.to} { // both, so that the destination is left as it is during the wait
			if err := p.awaitRest(ctx, s); err != nil {
				return err
			}
			if err := p.awaitMigration(ctx, s); err != nil {
				return err
			}
		}
		return p.expect(ctx)
	case shard.MoveEnlist:
		if err := p.awaitRest(ctx, p.from); err != nil {
			return err
		}
		return p.enlist(ctx)
	case shard.MoveCapture:
		if err := p.from.awaitUnguarded(ctx, unguardedWait); err != nil {
			return err
		}
		return p.from.barrier(ctx, step, nil)
	case shard.MoveCopy:
		return p.rows.within(ctx, p.copier.copy)
	case shard.MoveCatchUp:
		return p.rows.within(ctx, p.copier.catchUp)
	case shard.MoveCompare:
		return p.rows.within(ctx, p.comparer.compareAll)
	case shard.MoveHold:
		if err := p.rows.within(ctx, p.rows.checkSequences); err != nil {
			return err
		}
		if err := p.rows.checkLinks(ctx); err != nil {
			return err
		}
		return p.cutOver.hold(ctx)
	case shard.MoveFreeze:
		return p.cutOver.begin(ctx)
	case shard.MoveSettle:
		return p.cutOver.settleInTime(ctx)
	case shard.MoveClose:
		return p.cutOver.closeSource(ctx)
	case shard.MoveCommit:
		return p.cutOver.commit(ctx)
	case shard.MoveThaw:
		return p.cutOver.thaw(ctx)
	case shard.MoveGive:
		return p.from.step(ctx, step, stepTimeout, p.from.markIntact)
	case shard.MovePublish:
		return p.publication.publish(ctx)
	case shard.MoveRelease:
		p.turn.leave(p)
		return p.publication.letGo(ctx, s.Lost)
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

// expect makes what is moved incoming on the destination.
func (p *part) expect(ctx context.Context) error {
	if err := p.rows.describeTables(ctx); err != nil {
		return err
	}
	if err := p.rows.keepIndexes(ctx); err != nil {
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
			err = p.rows.writeManifest(ctx, tx)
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
	return each.Map(vnodes, func(v uint16) int32 { return int32(v) })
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
	// A part that is cancelled while it builds its indexes has copied nothing, and must not build them to learn that.
	expected, err := p.expected(ctx)
	if err == nil && expected {
		err = p.delete(ctx, p.to, shard.MoveWipe)
	}
	if err != nil {
		return err
	}
	return p.to.step(ctx, shard.MoveWipe, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		return p.settleOwners(ctx, p.to, tx, shard.MoveWipe)
	})
}

// expected reports whether the destination has put vnodes or a key under the part. Only their rows are deleted.
func (p *part) expected(ctx context.Context) (expected bool, err error) {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	err = p.to.conn.QueryRow(ctx, `select exists (select from ringside.owner where move_id = $1)
	or exists (select from ringside.override where move_id = $1)`, p.spec.ID).Scan(&expected)
	return expected, p.to.blame(err)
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
	local := p.rows.scope
	if local.without, err = apart(asked, s.conn, p.spec.Vnodes); err != nil { // the same on both, once they are known there
		return err
	}
	var indexes indexer
	pages := p.throttle.pager(cursor{}, tables, &local, &indexes, checking)
	for refused := false; ; {
		if !refused {
			missing, err := indexes.missing(ctx, s.with(tables))
			err = cmp.Or(err, p.buildIndexes(ctx, missing))
			// This step cannot be called off, so it goes on slowly if the table takes no index.
			if _, refused = errors.AsType[*TableError](err); err != nil && !refused {
				return err
			}
		}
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
		pages.taken(next, time.Since(start), p.throttle.page())
		if s.source {
			p.count(func(g *gauge) { g.deleted += n })
		}
		if err := p.throttle.afterPage(ctx, checking, n, time.Since(begun)); err != nil {
			return err
		}
	}
}
