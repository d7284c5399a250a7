package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/standby"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/catalog"
)

// part is one part of a move under way, driven by one goroutine. What it knows by itself dies with it; the rest is on the shards.
type part struct {
	cfg      Config
	deps     Deps
	spec     catalog.Part
	token    uint64
	from, to *side
	log      *slog.Logger
	met      *metrics
	after    func(step shard.MoveStep) error // tests: called after each step; an error ends the driver as a crash would
	cancel   atomic.Bool                     // the operator has asked for it
	turn     *turn
	pace     *pace // nil: it adapts to the load

	scope     scope
	tables    []table     // as the source describes them, with the destination's triggers; nil: not looked at yet
	described [2][]table  // as each shard describes them
	stamped   [2]stamps   // before all rows were compared
	sharded   []Placement // as the catalog last had them
	copier    *pager
	recalled  bool // the sums of the destination's copyNote
	toll      *toll
	looked    Use // how the shards had been used when that was last looked at
	lookedAt  time.Time
	collided  int // attempts that have met a value that must be unique, since it last got on
	sessions  int // on both shards together, when what it knows of their rows was learned
	compared  bool
	touched   map[touch]struct{} // changed since it began to compare; nil: not remembered
	doubtful  []page
	held      bool
	// loose: no shard can be keeping its view for this part, not even on behalf of a driver that died or was cut off between one shard and the other.
	loose   bool
	lone    bool // one shard cannot be asked, and the other one keeps its view no more
	settled bool
	frozen  time.Time // when writers began to be kept waiting; zero: they are not, by this driver
	// committing: the commit was sent, so that it may have been made.
	committing bool
	published  bool      // by this driver: what it believes of the map may be old
	next       time.Time // no attempt at a cut-over before that
	pause      time.Duration
	undone     error // why the freeze is to be undone, if not for lack of time
	fault      error // why it is called off, besides the operator
	release    release
	aged       time.Time // when the grace period is over

	// rowsKnown: the last step was one of the cut-over, and has left both sides' rows up to date.
	rowsKnown      bool
	standbys       *standby.Tracker
	sightings      sightings
	pending        stepProof
	sourceStandbys []standby.Standby // just before the cut-over
	closedAt       int64             // a position in the source's WAL after it was closed

	mu    sync.Mutex
	gauge gauge
}

// gauge is what is shown of a part.
type gauge struct {
	step         shard.MoveStep
	why          string // what holds up this step
	setback      string // why steps are being repeated; shown while there is no why
	copied, sent int64
	changes      int64
	deleted      int64
	attempts     int
	blocked      time.Duration
	rate         float64
	rated        time.Time
	ratedCopied  int64
	finished     catalog.PartState
}

func (p *part) count(f func(g *gauge)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(&p.gauge)
}

// progress is what the journal is told.
func (p *part) progress() (catalog.PartState, catalog.Progress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := &p.gauge
	if now := time.Now(); now.Sub(g.rated) >= time.Second {
		if !g.rated.IsZero() {
			g.rate = float64(g.copied-g.ratedCopied) / now.Sub(g.rated).Seconds()
		}
		g.rated, g.ratedCopied = now, g.copied
	}
	state := catalog.PartRunning
	if g.finished != "" {
		state = g.finished
	}
	return state, catalog.Progress{
		Step: g.step.String(), Why: cmp.Or(g.why, g.setback), Copied: g.copied, Sent: g.sent, Changes: g.changes, Deleted: g.deleted, Rate: g.rate, Attempts: g.attempts, Blocked: g.blocked,
	}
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
	for ctx.Err() == nil {
		step, err := p.once(ctx)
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
			if p.late() && !p.committing {
				// The destination may be out of reach. This driver has not committed, and by its token nobody else can have.
				if err := p.lookAndThaw(ctx); err == nil || p.frozen.IsZero() {
					continue
				}
			}
			pause := afterError
			switch {
			case errors.Is(err, errBusy): // each attempt keeps writers waiting
				p.pause = wait.Backoff(p.pause, p.cfg.Retry, 16*p.cfg.Retry)
				pause = p.pause
			case !p.frozen.IsZero():
				pause = glance
			}
			_ = wait.Sleep(ctx, pause)
		}
	}
	p.giveUp()
	return false, ctx.Err()
}

// giveUp thaws what this driver has frozen, before it leaves.
func (p *part) giveUp() {
	if p.frozen.IsZero() || p.committing {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if err := p.lookAndThaw(ctx); err != nil {
		p.log.Warn("writes stay blocked until another driver takes over", "error", err)
	}
}

// once looks, decides and makes one step.
func (p *part) once(ctx context.Context) (shard.MoveStep, error) {
	var s shard.MoveSight
	if p.deps.Block != nil && p.frozen.IsZero() {
		p.cfg.Block = p.deps.Block()
	}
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
	if step == shard.MoveCatchUp || step == shard.MoveCompare {
		p.collided = 0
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
		Token: p.token, Cancel: p.cancel.Load() || p.fault != nil, Compared: p.compared, Held: p.held, Settled: p.settled, Late: p.late(),
		Released: p.release.done, Aged: !p.aged.IsZero() && time.Now().After(p.aged),
	}
	if p.rowsKnown {
		p.rowsKnown = false
		s.From, s.To = p.from.row, p.to.row
		return s, nil
	}
	var lost [2]error // why the source, and the destination, cannot be asked
	rows, _ := onBoth(ctx, p, func(ctx context.Context, s *side) (row shard.MoveRow, _ error) {
		at := 1
		if s.source {
			at = 0
		}
		row, lost[at] = s.look(ctx)
		return row, nil
	})
	switch {
	case lost[1] != nil:
		p.loosen(ctx, p.from, rows[0])
		return s, lost[1]
	case lost[0] != nil && rows[1].State != shard.MoveOwned:
		p.loosen(ctx, p.to, rows[1])
		return s, lost[0]
	case lost[0] != nil:
		p.from.close() // it may be of no use
		p.holdUp(fmt.Sprintf("the source cannot be asked: %v: the rows have moved; bring it back so that its copies can be deleted", lost[0]))
		s.Lost = true
	default:
		p.lone = false
	}
	if rows[1] != (shard.MoveRow{}) && !p.recalled { // a driver before this one may have copied
		if _, err := p.recall(ctx); err != nil {
			return s, err
		}
	}
	p.unlearn()
	s.Compared, s.Settled = p.compared, p.settled
	s.From, s.To = rows[0], rows[1]
	if s.To.State != shard.MoveOwned && s.To.State != shard.MoveGone || s.To.Token > p.token {
		// A failover, or a repair, may have undone a commit.
		p.published, p.release, p.aged = false, release{}, time.Time{}
	}
	s.Published = p.published
	if s.From.State == shard.MoveOwned {
		p.frozen, p.committing = time.Time{}, false
		s.Ready = s.To.Copied && p.ready(p.deps.Ring())
		// Views are held only for a freeze that comes next. Otherwise a change of the ring that has begun meanwhile would wait for the shards, and the cut-over for the change, for ever.
		p.held = p.held && s.Ready && s.Compared && !s.Cancel
		s.Held = p.held
		if ours := s.From.Token == p.token && s.To.Token == p.token; ours && !p.held && !p.loose {
			if err := p.unpin(ctx); err != nil {
				return s, err
			}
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
	case s.From.State == shard.MoveFrozen && p.frozen.IsZero():
		s.Held = false // by a driver before this one
	}
	return s, err
}

// unlearn forgets what this driver believes of rows when a session was lost since it learned that: the shard may have restarted, or be another server by now, without the
// last of what it had committed.
func (p *part) unlearn() {
	now := p.from.sessions + p.to.sessions
	if now == p.sessions {
		return
	}
	p.sessions = now
	p.compared, p.settled, p.touched, p.doubtful, p.copier = false, false, nil, nil, nil
}

// ready reports whether a cut-over may be tried now.
func (p *part) ready(r Ring) bool {
	if time.Now().Before(p.next) {
		return false
	}
	why := ""
	for _, name := range []string{p.spec.To, p.spec.From} {
		if v := p.viewOf(name); v.Epoch != r.Epoch || v.Phase != shard.Done {
			why = behind(name, v.Epoch, r.Epoch)
		}
	}
	if !r.Settled {
		why = "the ring of cache servers is changing: if this lasts, look for a failing server in ringside nodes"
	}
	if why != "" {
		p.holdUp(why)
	}
	return why == ""
}

// viewOf returns what a shard has confirmed lately.
func (p *part) viewOf(name string) shard.View {
	v, asked := p.deps.View(name)
	if time.Since(asked) > 2*p.cfg.ViewTTL {
		return shard.View{}
	}
	return v
}

func (p *part) holdUp(why string) {
	p.count(func(g *gauge) { g.why = why })
}

// setBack says why the part repeats steps. Unlike holdUp it outlasts the step.
func (p *part) setBack(why string) {
	p.count(func(g *gauge) { g.why, g.setback = "", why })
}

// late reports whether writers have been kept waiting for as long as is allowed.
func (p *part) late() bool { return !p.frozen.IsZero() && time.Since(p.frozen) >= p.cfg.Block }

// limit is how long a statement may take now.
func (p *part) limit() time.Duration {
	if p.frozen.IsZero() {
		return stepTimeout
	}
	return max(p.cfg.Block-time.Since(p.frozen), 10*time.Millisecond)
}

// patience is for how long an answer of a shard is waited for now.
func (p *part) patience() time.Duration {
	if p.committing { // only the destination knows
		return stepTimeout + overdue
	}
	return p.limit() + overdue
}

// bounded is for questions that are asked outside of a transaction: each is given up when its answer has been waited for long enough.
func (p *part) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, p.patience())
}

// trouble takes note of an error of a step. Some call the move off, the others are tried again.
func (p *part) trouble(ctx context.Context, step shard.MoveStep, err error) {
	if collides(err) {
		p.collided++
	}
	_, differ := errors.AsType[*differError](err)
	_, separates := errors.AsType[*pairsError](err)
	fatal := differ || separates || errors.Is(err, errTables) || errors.Is(err, errSequence) ||
		errors.Is(err, errNotOwned) || hopeless(err) || collides(err) && p.collided > mostCollisions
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
	p.rowsKnown = false
	p.copier = nil // what it believes of the destination may be wrong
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

// collides reports whether the destination has a value already that must be unique. It may be on its way from one row to another.
func collides(err error) bool { return code(err) == "23505" || code(err) == "23P01" }

// mostCollisions is after how many attempts in a row it is not: a row of the destination's own has it.
const mostCollisions = 10

// finish tells how the part has ended.
func (p *part) finish() {
	p.count(func(g *gauge) {
		g.step, g.setback = shard.MoveDone, ""
		switch {
		case p.fault != nil && !p.release.done:
			g.finished, g.why = catalog.PartFailed, p.fault.Error()
		case p.release.done || p.published || p.deps.Ring().has(p.spec.NewPart):
			g.finished, g.why = catalog.PartDone, ""
		default:
			g.finished, g.why = catalog.PartCancelled, ""
		}
	})
}
