package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/internal/ownership"
)

// partRepair ends a part that no driver can end. Afterwards its vnodes, or its key, are like any others that may have
// no owner or two. It can be repeated after an interruption at any point.
type partRepair struct {
	*part
	work  *TableWork
	sides []*side // those of its shards that are still in the topology
}

func (r *repair) endPart(ctx context.Context, broken ownership.BrokenPart) error {
	spec := catalog.Part{ID: broken.ID, NewPart: catalog.NewPart{From: broken.From, To: broken.To}}
	p := partRepair{part: r.work.mover.newPart(spec, ownership.RepairToken, nil), work: r.work}
	defer p.from.close()
	defer p.to.close()
	for _, s := range []*side{p.to, p.from} { // in the order of a driver's claims
		if r.work.conns[s.shard] == nil || !s.source && p.atHome() {
			continue
		}
		if err := p.take(ctx, s); err != nil {
			return err
		}
	}
	served, err := p.destinationServes(ctx)
	if err != nil {
		return err
	}
	outcome := "was ended"
	if source := p.from.row.State; !served && !p.atHome() && source != shard.MoveNone && source != shard.MoveGone {
		if outcome, err = p.undo(ctx); err != nil {
			return err
		}
	}
	for _, s := range p.sides {
		if err := p.end(ctx, s, endingOf(s.source, s.row.State, served)); err != nil {
			return err
		}
	}
	r.note("part %d of a move from shard %s to shard %s %s", broken.ID, broken.From, broken.To, outcome)
	return nil
}

// take shuts all drivers out of a shard, and learns from it what the part moves: the journal may have lost that.
func (p *partRepair) take(ctx context.Context, s *side) error {
	if err := s.claim(ctx); err != nil && !errors.Is(err, shard.ErrMoveTaken) { // taken: by an interrupted repair
		return err
	}
	if _, err := s.look(ctx); err != nil {
		return err
	}
	p.sides = append(p.sides, s)
	if len(p.spec.Vnodes) > 0 {
		return nil
	}
	err := s.conn.QueryRow(ctx, `select coalesce(array_agg(vnode order by vnode), '{}'), coalesce(max(key), '')
from (select vnode, null as key from ringside.owner where move_id = $1
	union all select vnode, shard_key from ringside.override where move_id = $1) moved`,
		s.part).Scan(&p.spec.Vnodes, &p.spec.Key)
	p.rows.scope = scope{vnodes: p.spec.Vnodes, key: p.spec.Key}
	return s.blame(err)
}

// destinationServes reports whether the commit stands: the destination serves the rows, or a later move has taken them
// from there.
func (p *partRepair) destinationServes(ctx context.Context) (bool, error) {
	c, err := p.deps.readCluster(ctx, p.deps.Ring(), p.work.readOwnership)
	return err == nil && slices.ContainsFunc(p.spec.Vnodes, func(v uint16) bool {
		return slices.ContainsFunc(c.Claim(v, p.spec.Key).Serving, func(name string) bool { return name != p.spec.From })
	}), err
}

// undo makes the map name the source again, and deletes the destination's uncommitted copy.
func (p *partRepair) undo(ctx context.Context) (outcome string, err error) {
	var intact bool
	err = p.from.conn.QueryRow(ctx, `select state <> 'moved' or `+intactSQL+` from ringside.part where id = $1`,
		p.spec.ID).Scan(&intact)
	if err != nil {
		return "", p.from.blame(err)
	}
	if state := p.to.row.State; state == shard.MoveIncoming || state == shard.MoveCancelled {
		if err := p.wipeCopy(ctx, intact); err != nil {
			return "", err
		}
	}
	outcome = "was undone: start the move again"
	if !intact {
		outcome = "was undone, but the source may have deleted rows that the destination has lost: check a backup"
	}
	back := p.spec.NewPart
	back.To, back.Clear = p.spec.From, back.Key != "" && p.deps.Ring().owner(back.Vnodes[0]) == p.spec.From
	if p.from.row.State != shard.MoveMoved || p.deps.Ring().has(back) {
		return outcome, nil
	}
	return outcome, p.deps.Publish(ctx, 0, back)
}

func (p *partRepair) wipeCopy(ctx context.Context, intact bool) error {
	if !intact {
		if err := p.rows.within(ctx, p.copyBack); err != nil {
			return err
		}
	}
	// The work's session is older than the part's, so the server has not changed if that one still answers.
	if err := p.work.awaitShards(ctx, allStandbys, p.spec.From); err != nil {
		return err
	}
	if err := p.to.step(ctx, shard.MoveCancel, stepTimeout, nil); err != nil {
		return err
	}
	return p.delete(ctx, p.to, shard.MoveWipe)
}

// copyBack gives the source the rows that only the destination has.
func (p *partRepair) copyBack(ctx context.Context) error {
	const staged = "pg_temp.ringside_staged"
	missing, err := p.rows.indexer.missing(ctx, p.from.with(p.rows.described[0]), p.to.with(p.rows.described[1]))
	if err = cmp.Or(err, p.buildIndexes(ctx, missing)); err != nil {
		return err
	}
	return p.from.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		for _, t := range p.rows.described[0] {
			prepare := fmt.Sprintf(`create table %s as select %s from %s with no data`, staged, t.columns(), t.Name)
			if t.muted() {
				prepare = mute + "; " + prepare
			}
			if _, err := tx.Exec(ctx, prepare); err != nil {
				return err
			}
			if _, _, err := t.rowsWhere(p.rows.scope.all(&t)).copy(ctx, p.to.conn, tx.Conn(), staged); err != nil {
				return err
			}
			// A row of another shard key with the same primary key makes this fail, so that neither is dropped.
			_, err := tx.Exec(ctx, fmt.Sprintf(`insert into %[1]s (%[2]s) overriding system value select %[2]s from %[3]s
where (%[4]s, %[5]s) in (select %[4]s, %[5]s from %[3]s except select %[4]s, %[5]s from %[1]s where %[6]s);
drop table %[3]s`, t.Name, t.columns(), staged, t.key(), t.ShardBy, p.rows.scope.all(&t)))
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// endingOf returns the step whose bookkeeping ends a part on one shard. No row is deleted by it. Pure.
func endingOf(source bool, state shard.MoveState, served bool) shard.MoveStep {
	switch {
	case !source && state == shard.MoveOwned:
		return shard.MoveForget
	case !source:
		return shard.MoveWipe
	case state == shard.MoveMoved, served && state != shard.MoveOwned:
		return shard.MoveClean
	}
	return shard.MoveRestore
}

func (p *partRepair) end(ctx context.Context, s *side, ending shard.MoveStep) error {
	p.block.since = time.Now() // writers wait, so settleOwners must not rest
	return s.exclusively(ctx, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `update ringside.part set state = 'gone', capture = false, changed_at = now() where id = $1`,
			s.part)
		if err != nil {
			return err
		}
		return p.settleOwners(ctx, s, tx, ending)
	})
}
