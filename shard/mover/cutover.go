package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/movepause"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/internal/standby"
	"ringside/shard/origin"
)

// This file has the steps during which writers wait. Each round trip counts, so the driver sends batches, and does not
// look at the shards between steps that succeed:
//
//	freeze  1
//	settle  1, and 2 more if rows have changed (settle.go)
//	close   1
//	commit  2, of which the first also asks for the source's standbys

// cutOver hands a part's rows to the destination: it holds the views (hold.go), blocks writes, and commits or thaws.
type cutOver struct {
	*job
	rows     *selection
	comparer *comparer
	clients  movepause.Pause // of SQL transactions, from before the freeze until the new map or the thaw

	held bool // both shards keep their views
	// loose: no shard can be keeping its view for this part, not even for a driver that died between the two shards.
	loose   bool
	lone    bool      // one shard cannot be asked, and the other one keeps its view no more
	settled bool      // the last changes are applied and compared
	next    time.Time // no attempt before that
	pause   time.Duration
	undone  error // why the freeze is to be undone, if not for lack of time
	// rowsKnown: the last step has left both sides' rows up to date.
	rowsKnown      bool
	sourceStandbys []standby.Standby // just before the cut-over
	closedAt       int64             // a position in the source's WAL after it was closed
}

var errNotNow = errors.New("a shard's view was not held, or a session was lost, since the rows were compared")

// errOwed: those who read by the new map would not be told to keep away from the copies.
var errOwed = errors.New("cached copies of its rows are still to be deleted (the shard's outbox)")

// renewLimit takes over a reloaded limits.move_cutover, unless writers are waiting.
func (c *cutOver) renewLimit() {
	if c.deps.Block != nil && !c.block.active() {
		c.block.most = c.deps.Block()
	}
}

// watchStandbys sets the standbys of the source that awaitClosed waits for even if they disconnect.
func (c *cutOver) watchStandbys(connected []standby.Standby) { c.sourceStandbys = connected }

// takeKnownRows reports whether the driver may skip its next look at the shards. It is true once after such a step.
func (c *cutOver) takeKnownRows() bool {
	known := c.rowsKnown
	c.rowsKnown = false
	return known
}

// forgetRows makes the driver look at the shards before its next step.
func (c *cutOver) forgetRows() { c.rowsKnown = false }

// unsettle rules out a commit before the next freeze.
func (c *cutOver) unsettle() { c.settled = false }

// begin makes the last checks that need no block of writes, and then freezes the source.
func (c *cutOver) begin(ctx context.Context) error {
	err := c.rows.within(ctx, c.comparer.polish)
	if err == nil {
		err = c.rows.readSharded(ctx)
	}
	if err == nil {
		err = c.requireCopies(ctx) // by the latest topology, which readSharded has brought
	}
	if err == nil && c.comparer.compared {
		err = c.awaitTransactions(ctx)
	}
	if why, ok := errors.AsType[*putOff](err); ok {
		return cmp.Or(c.later(ctx, why), shard.ErrMoveState)
	}
	if err != nil || !c.comparer.compared {
		return cmp.Or(err, shard.ErrMoveState)
	}
	return c.freeze(ctx)
}

// awaitTransactions lets the short transactions that use the rows end. Other writers go on meanwhile, and the changes
// of a long wait would not fit into the block of writes.
func (c *cutOver) awaitTransactions(ctx context.Context) error {
	began := time.Now()
	c.pauseClients(ctx)
	if time.Since(began) < pollingTime {
		return nil
	}
	return c.rows.within(ctx, c.comparer.polish)
}

func (c *cutOver) pauseClients(ctx context.Context) {
	c.clients.Begin(ctx, c.spec.Vnodes, c.block.most)
}

func (c *cutOver) resumeClients(ctx context.Context) {
	if paused := c.clients.End(ctx, c.deps.Ring().Epoch); paused > 0 {
		c.log.Info("SQL transactions on the moving rows go on", "paused", paused.Round(time.Millisecond))
	}
}

// afterStep ends the pause, unless the transactions would meet the freeze or the former map. If steps keep failing,
// the pause expires.
func (c *cutOver) afterStep(ctx context.Context, step shard.MoveStep, err error) {
	committed := step == shard.MoveCommit || step == shard.MoveGive
	unpublished := committed || (step == shard.MovePublish && err != nil)
	if !c.block.active() && !unpublished {
		c.resumeClients(ctx)
	}
}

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
func (c *cutOver) freeze(ctx context.Context) error {
	c.count(func(g *gauge) { g.attempts++ })
	c.settled = false
	err := retryLock(ctx, func(queue bool) error {
		c.pauseClients(ctx)
		err := c.tryFreeze(ctx, queue)
		if err != nil && queue { // retryLock now leaves the writers alone for a while
			c.resumeClients(ctx)
		}
		return err
	})
	switch {
	case errors.Is(err, errBusy):
		return c.later(ctx, errors.New(c.busy(ctx)))
	case errors.Is(err, errNotNow), errors.Is(err, errOwed):
		return c.later(ctx, err)
	}
	return err
}

func (c *cutOver) tryFreeze(ctx context.Context, queue bool) error {
	after, err := c.from.row.After(shard.MoveFreeze, c.token)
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
	outcome := b.add(fmt.Sprintf(freezeSQL, c.spec.ID, c.from.unchanged()))
	b.add(`commit`)
	sent := time.Now()
	if err := c.from.send(ctx, stepTimeout, &b); err != nil {
		if c.from.conn.IsClosed() { // it may be frozen
			c.block.since = sent
		}
		return err
	}
	var frozen, locked, held bool
	var owed, seconds int64
	switch err := outcome.scan(&frozen, &locked, &held, &owed, &seconds); {
	case err != nil:
		return err
	case frozen:
		c.block.since, c.from.row, c.rowsKnown = sent, after, true
		return nil
	case !locked:
		return errBusy
	case !held:
		return errNotNow
	case owed > 0:
		return c.outboxReason(owed, time.Duration(seconds)*time.Second)
	}
	return shard.ErrMoveState
}

// settleInTime is settle; what takes too long is undone.
func (c *cutOver) settleInTime(ctx context.Context) error {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	err := c.rows.within(ctx, c.comparer.settle)
	switch why, later := errors.AsType[*putOff](err); {
	case err == nil:
		c.settled, c.rowsKnown = true, true
	case later:
		c.undone = why
		fallthrough
	case code(err) == "57014":
		c.block.since = time.Now().Add(-c.block.most) // late, whatever the clocks say
		return nil
	}
	return err
}

// closeSource stops reads on the source.
func (c *cutOver) closeSource(ctx context.Context) error {
	var b batch
	b.begin(c.block.most)
	after, err := b.change(c.from, shard.MoveClose)
	if err != nil {
		return err
	}
	b.add(`commit`)
	mark := b.begin(c.block.most) // a standby that has this transaction's message has the commit before it
	b.add(`commit`)
	if err := c.from.send(ctx, c.block.most, &b); err != nil {
		c.settled = false // it may be closed, at an unknown position
		return err
	}
	c.from.row, c.rowsKnown = after, true
	return mark.scan(&c.closedAt)
}

// awaitClosed waits until the source's standbys know that it is closed. Otherwise one of them could be promoted, and
// serve the rows beside the destination.
func (c *cutOver) awaitClosed(ctx context.Context) error {
	for {
		now, err := standby.List(ctx, c.from.conn)
		if err != nil {
			return err
		}
		last, behind := firstBehind(c.sourceStandbys, now, c.closedAt)
		if !behind {
			return nil
		}
		if c.block.late() {
			return &putOff{fmt.Sprintf("after %v (limits.move_cutover) %s",
				c.block.most, last.Reason("shard "+c.spec.From, c.closedAt))}
		}
		if err := wait.Sleep(ctx, pollingPause); err != nil {
			return err
		}
	}
}

// firstBehind returns a standby that lacks a position, of those that are connected now or were before the cut-over. A
// slot that has kept up without a connection is advanced by a tool, too seldom for writers to wait for it. Pure.
func firstBehind(before, now []standby.Standby, position int64) (standby.Standby, bool) {
	if s, ok := each.Find(now, func(s standby.Standby) bool { return s.Connected && s.Flushed < position }); ok {
		return s, true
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
func (c *cutOver) commit(ctx context.Context) error {
	c.settled = false // if it fails, it is not tried again but undone, unless it was made
	if err := c.beginCommit(ctx); err != nil {
		c.to.rollBack(ctx)
		if why, later := errors.AsType[*putOff](err); later {
			c.undone, c.rowsKnown = why, !c.to.conn.IsClosed()
			return shard.ErrMoveState
		}
		return err
	}
	c.block.committing = true
	var b batch
	b.add(`commit`)
	if err := c.to.send(ctx, stepTimeout, &b); err != nil {
		return err
	}
	blocked := time.Since(c.block.since)
	c.block.since = time.Time{}
	c.count(func(g *gauge) { g.blocked, g.setback = blocked, "" })
	c.met.blocked.Observe(blocked.Seconds())
	c.met.attempts.WithLabelValues("committed").Inc()
	c.log.Info("vnodes have changed their shard", "vnodes", len(c.spec.Vnodes), "blocked", blocked.Round(time.Millisecond))
	return nil
}

// beginCommit leaves only COMMIT to be sent to the destination.
func (c *cutOver) beginCommit(ctx context.Context) error {
	var b batch
	b.begin(stepTimeout)
	if _, err := b.change(c.to, shard.MoveCommit); err != nil {
		return err
	}
	held := b.add(fmt.Sprintf(`select from ringside.view where cutover = %d`, c.spec.ID))
	_, err := onBoth(ctx, c.job, func(ctx context.Context, s *side) (struct{}, error) {
		if s.source {
			return struct{}{}, c.awaitClosed(ctx)
		}
		return struct{}{}, s.send(ctx, stepTimeout, &b)
	})
	// Another session cannot vouch for what was compared.
	if err == nil && (len(held.rows) == 0 || c.comparer.reconnected()) {
		return errNotNow
	}
	return err
}

// thaw lets the source take writes again. It goes by the row that the driver has last seen.
func (c *cutOver) thaw(ctx context.Context) error {
	c.settled = false // if it fails it may have been made all the same: then nothing is to be committed
	var b batch
	b.begin(stepTimeout)
	if _, err := b.change(c.from, shard.MoveThaw); err != nil {
		return err
	}
	b.add(fmt.Sprintf(`update ringside.view set cutover = null where cutover = %d`, c.spec.ID))
	b.add(`commit`)
	if err := c.from.send(ctx, stepTimeout, &b); err != nil {
		return err
	}
	if c.block.active() {
		c.count(func(g *gauge) { g.blocked = time.Since(c.block.since) })
	}
	c.block.since, c.block.committing = time.Time{}, false
	why := cmp.Or(c.undone, c.tooSlow())
	c.undone = nil
	return c.later(ctx, why)
}

// lookAndThaw is thaw after a step whose outcome is unknown. It does not need the destination.
func (c *cutOver) lookAndThaw(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
	defer cancel()
	c.rowsKnown = false
	if _, err := c.from.look(ctx); err != nil {
		return err
	}
	return c.thaw(ctx)
}

// giveUp thaws what this driver has frozen, before it leaves.
func (c *cutOver) giveUp() {
	if !c.block.active() || c.block.committing {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if err := c.lookAndThaw(ctx); err != nil {
		c.log.Warn("writes stay blocked until another driver takes over", "error", err)
	}
}
