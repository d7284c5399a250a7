package mover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/catalog"
)

// part is one part of a move under way, driven by one goroutine. It looks at the shards, has shard.NextMoveStep decide,
// and gives the step to the type that makes it. What these know dies with the driver; the rest is on the shards.
type part struct {
	*job
	rows        *selection
	throttle    *throttle
	copier      *copier
	comparer    *comparer
	cutOver     *cutOver
	publication *publication

	turn      *turn
	after     func(step shard.MoveStep) error // tests: called after each step; an error ends the driver as a crash would
	fault     error                           // why it is called off, besides the operator
	sightings sightings
	pending   stepProof
}

func (m *Mover) newPart(spec catalog.Part, token uint64, t *turn) *part {
	from := &side{
		shard: spec.From, peer: spec.To, source: true, part: spec.ID, token: token, access: m.deps.access(),
	}
	to := &side{shard: spec.To, peer: spec.From, part: spec.ID, token: token, access: m.deps.access()}
	j := &job{
		cfg: m.cfg, deps: m.deps, spec: spec, token: token, from: from, to: to, standbys: &m.standbys, met: m.met,
		log: m.log.With("part", spec.ID, "from", spec.From, "to", spec.To), block: writeBlock{most: m.cfg.Block},
	}
	j.cancel.Store(spec.Cancel)
	j.gauge = gauge{
		copied: spec.Copied, sent: spec.Sent, changes: spec.Changes, deleted: spec.Deleted,
		attempts: spec.Attempts, blocked: spec.Blocked,
	}
	p := &part{job: j, turn: t, after: m.after, publication: &publication{job: j}}
	p.rows = &selection{job: j, scope: scope{vnodes: spec.Vnodes, key: spec.Key}}
	p.throttle = &throttle{job: j, toll: &m.toll}
	p.copier = &copier{job: j, rows: p.rows, throttle: p.throttle}
	p.comparer = &comparer{job: j, rows: p.rows, throttle: p.throttle, copier: p.copier}
	p.copier.changed = p.comparer.remember
	p.cutOver = &cutOver{job: j, rows: p.rows, comparer: p.comparer}
	return p
}

var (
	// errTables: what is attached has changed since it was looked at.
	errTables = errors.New("tables were attached or changed during the move")
	// errSequence: the sequences have come too close since the plan.
	errSequence = errors.New("ids would be given twice")
	// errLate: the block of writes has lasted its time.
	errLate = errors.New("writes were blocked for as long as is allowed")
	// errNotOwned: the shard does not own what it should, or owns what it should not.
	errNotOwned = errors.New("the vnodes are not as the move expects them")
)

const (
	glance     = 50 * time.Millisecond // between looks while it waits
	afterError = 500 * time.Millisecond
)

// run drives the part until it has ended (true), or ctx ends, or another driver has taken over, or it is set aside.
func (p *part) run(ctx context.Context) (ended bool, err error) {
	defer p.from.close()
	defer p.to.close()
	defer p.leaveTurns()
	defer p.cutOver.resumeClients(ctx)
	for ctx.Err() == nil {
		step, err := p.once(ctx)
		p.cutOver.afterStep(ctx, step, err)
		switch {
		case step == shard.MoveDone && (err == nil || errors.Is(err, errStopped)):
			p.finish()
			return true, nil
		case errors.Is(err, shard.ErrMoveTaken):
			return false, err
		case errors.Is(err, errStopped):
			return false, err
		case err == nil, errors.Is(err, shard.ErrMoveState):
			continue
		case ctx.Err() != nil:
		default:
			p.trouble(ctx, step, err)
			if step == shard.MoveClean && code(err) == "55P03" {
				return false, errAside
			}
			if p.block.late() && !p.block.committing {
				// The destination may be out of reach. This driver has not committed, and by its token nobody else can have.
				if err := p.cutOver.lookAndThaw(ctx); err == nil || !p.block.active() {
					continue
				}
			}
			pause := afterError
			switch {
			case errors.Is(err, errBusy): // each attempt keeps writers waiting
				pause = p.cutOver.backOff()
			case p.block.active():
				pause = glance
			}
			_ = wait.Sleep(ctx, pause)
		}
	}
	p.cutOver.giveUp()
	return false, ctx.Err()
}

// once looks, decides and makes one step.
func (p *part) once(ctx context.Context) (shard.MoveStep, error) {
	var s shard.MoveSight
	p.cutOver.renewLimit()
	var step shard.MoveStep
	var err error
	if p.atHome() {
		step, err = p.nextAtHome(ctx)
	} else if s, err = p.see(ctx); err == nil {
		step = shard.NextMoveStep(s)
	}
	if err != nil {
		return shard.MoveWait, err
	}
	p.count(func(g *gauge) {
		if g.step != step && step != shard.MoveWait {
			g.step, g.why = step, ""
		}
	})
	if err := p.act(ctx, step, s); err != nil {
		return step, err
	}
	p.summarizeAfter(ctx, step)
	if step == shard.MoveCatchUp || step == shard.MoveCompare {
		p.copier.advanced()
	}
	if p.after != nil {
		if err := p.after(step); err != nil {
			return step, fmt.Errorf("%w: %w", errStopped, err)
		}
	}
	return step, nil
}

var errStopped = errors.New("stopped")

// see is what NextMoveStep is to decide by.
func (p *part) see(ctx context.Context) (s shard.MoveSight, err error) {
	s = shard.MoveSight{
		Token: p.token, Cancel: p.cancel.Load() || p.fault != nil, Compared: p.comparer.compared,
		Held: p.cutOver.held, Settled: p.cutOver.settled, Late: p.block.late(),
		Released: p.publication.release.done, Aged: p.publication.graceOver(),
	}
	if p.cutOver.takeKnownRows() {
		s.From, s.To = p.from.row, p.to.row
		return s, nil
	}
	var lost [2]error // why the source, and the destination, cannot be asked
	rows, _ := onBoth(ctx, p.job, func(ctx context.Context, s *side) (row shard.MoveRow, _ error) {
		at := 1
		if s.source {
			at = 0
		}
		row, lost[at] = s.look(ctx)
		return row, nil
	})
	switch {
	case lost[1] != nil:
		p.cutOver.loosen(ctx, p.from, rows[0])
		return s, lost[1]
	case lost[0] != nil && rows[1].State != shard.MoveOwned:
		p.cutOver.loosen(ctx, p.to, rows[1])
		return s, lost[0]
	case lost[0] != nil:
		p.from.close() // it may be of no use
		p.holdUp(fmt.Sprintf("the source cannot be asked: %v: the rows have moved; bring it back so that its copies can be deleted", lost[0]))
		s.Lost = true
	default:
		p.cutOver.bothAnswer()
	}
	if rows[1] != (shard.MoveRow{}) && !p.copier.recalled { // a driver before this one may have copied
		if _, err := p.copier.recall(ctx); err != nil {
			return s, err
		}
	}
	if p.comparer.reconnected() {
		p.comparer.reset()
		p.cutOver.unsettle()
		p.copier.rewind()
	}
	s.Compared, s.Settled = p.comparer.compared, p.cutOver.settled
	s.From, s.To = rows[0], rows[1]
	if s.To.State != shard.MoveOwned && s.To.State != shard.MoveGone || s.To.Token > p.token {
		p.publication.reset()
	}
	s.Published = p.publication.published
	if s.From.State == shard.MoveOwned {
		if err := p.cutOver.sourceServes(ctx, &s); err != nil {
			return s, err
		}
	}
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	beforeCutOver := s.From.State == shard.MoveOwned && s.To.State == shard.MoveIncoming && !s.Cancel
	if err := p.sightings.sync(ctx, p.standbys, p.to, beforeCutOver && s.To.Token == p.token); err != nil {
		return s, err
	}
	switch {
	case s.From.State == shard.MoveOwned && s.To.Copied:
		err = p.from.conn.QueryRow(ctx, `select count(*) > $2 from (select from ringside.change where part = $1 limit $2 + 1) c`, p.spec.ID, changesAtOnce/4).Scan(&s.Behind)
	case s.From.State == shard.MoveFrozen && !p.block.active():
		s.Held = false // by a driver before this one
	}
	return s, err
}

// trouble takes note of an error of a step. Some call the move off, the others are tried again.
func (p *part) trouble(ctx context.Context, step shard.MoveStep, err error) {
	colliding := p.copier.keepsColliding(err)
	_, differ := errors.AsType[*differError](err)
	_, separates := errors.AsType[*pairsError](err)
	fatal := differ || separates || errors.Is(err, errTables) || errors.Is(err, errSequence) ||
		errors.Is(err, errNotOwned) || hopeless(err) || colliding
	switch {
	case fatal && step <= shard.MoveCommit && p.fault == nil:
		p.fault = detailed(err)
		p.setBack(p.fault.Error())
		p.log.Error("the move is cancelled", "step", step, "error", err)
		return
	case errors.Is(err, errBusy):
		p.holdUp(p.busy(ctx))
	default:
		p.holdUp(p.retrying(ctx, step, err))
	}
	p.log.Warn("a step of a move failed, it will be tried again", "step", step, "error", err)
	p.cutOver.forgetRows()
	p.copier.rewind()
	if _, answered := errors.AsType[*pgconn.PgError](err); !answered && !errors.Is(err, errBusy) {
		p.from.close()
		p.to.close()
	}
}

// hopeless reports whether the database refuses what is asked for, and will again.
func hopeless(err error) bool {
	switch code(err) {
	case "42501", "42P01", "42703", "42883", "42804", "42P10", "23502", "23503", "23514": // privileges, names, types, constraints
		return true
	}
	return strings.HasPrefix(code(err), "22") // a value that its type does not take
}

// finish tells how the part has ended.
func (p *part) finish() {
	p.count(func(g *gauge) {
		g.step, g.setback = shard.MoveDone, ""
		switch {
		case p.fault != nil && !p.publication.release.done:
			g.finished, g.why = catalog.PartFailed, p.fault.Error()
		case p.publication.release.done || p.publication.published || p.deps.Ring().has(p.spec.NewPart):
			g.finished, g.why = catalog.PartDone, ""
		default:
			g.finished, g.why = catalog.PartCancelled, ""
		}
	})
}
