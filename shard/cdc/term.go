package cdc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/pgpool"
	"ringside/internal/wait"
)

const (
	// retryMost is the longest pause after errors that keep coming.
	retryMost = 30 * time.Second
	// lasting is how long a session must have followed for its end not to count as one more failure.
	lasting = time.Minute
)

var (
	errTaken   = errors.New("another sidecar follows")
	errChanged = errors.New("the tables, the publication or the slot have changed")
	errClosing = errors.New("the server has not yet closed the previous stream")
	errRetired = errors.New("nothing is left to do on the shard")
)

// term is one time of holding a shard's lease. It has one session on the shard, which its goroutines share: one
// surveys the tables, one flushes after migrations, one follows the log, and one drops the slots on standbys.
type term struct {
	*follower
	site      *site
	lease     *lease
	publisher *publisher
	upkeep    atomic.Uint32 // the purpose up to which the survey's goroutine alters the publication

	// The newest survey, for the goroutine that compares fingerprints and for the session.
	toCompare, toSession latest

	// The rest belongs to the goroutine that follows. It outlasts a session.
	sender      int    // the walsender of the last stream
	resuming    bool   // the last session ended only to begin again
	unconfirmed LSN    // acknowledged, but not yet confirmed to the slot; 0: nothing
	owed        due    // what the shard wanted flushed when it was last looked at
	barrier     uint64 // 0: what is owed has to be flushed. Else it is again, once all before this id have ended
	toldOfSync  bool
}

// latest passes surveys from one sender at a time, and holds only the newest. Its capacity is 1.
type latest chan survey

func (l latest) put(v survey) {
	select {
	case <-l:
	default:
	}
	l <- v
}

// hold does the work of the lease's holder, and returns the error that ended it.
func (f *follower) hold(ctx context.Context) error {
	site, err := f.openOwned(ctx)
	if err != nil {
		return err
	}
	defer site.close()
	t := &term{
		follower: f, site: site, toCompare: make(latest, 1), toSession: make(latest, 1),
		lease:     &lease{site: site, token: f.token, length: f.cfg.leaseLength(), report: f.report, yield: neverYield},
		publisher: &publisher{site: site, keyspaces: f.cfg.Keyspaces, retry: f.cfg.OffRetry},
	}
	work := t.follow
	if f.passive() {
		work, t.lease.yield = t.retire, 0
	}
	if _, err := t.look(ctx); err != nil {
		return err
	}
	defer t.lease.release(ctx)
	if err := t.lease.keep(ctx); err != nil {
		return err
	}
	stored, err := t.loadFingerprints(ctx)
	if err != nil {
		return err
	}
	group, own := errgroup.WithContext(ctx)
	group.Go(func() error { return t.watch(own) })
	group.Go(func() error { return t.flushMigrated(own, stored) })
	group.Go(func() error { return t.sweepStandbys(own) })
	group.Go(func() error { return work(own) })
	return group.Wait()
}

// look asks how the shard is followed, and takes that in.
func (t *term) look(ctx context.Context) (sight, error) {
	asked := time.Now()
	seen, err := t.site.look(ctx)
	if err == nil {
		t.hear(seen, asked)
	}
	return seen, err
}

// rareSurvey is how many rounds of watch have one survey if there are no keyspaces. Tokens need no table published.
const rareSurvey = 10

// watch keeps the lease and surveys the tables, every Config.Check. It takes a table out of the publication itself if
// that blocks the table's writes, since the session may be waiting for a cache server.
func (t *term) watch(ctx context.Context) error {
	tick := wait.NewTicker(t.cfg.Check)
	defer tick.Stop()
	for round := 0; ; round++ {
		err := t.lease.keep(ctx)
		if err == nil && (len(t.cfg.Keyspaces) > 0 || round%rareSurvey == 0) {
			err = t.publisher.inspect(ctx, purpose(t.upkeep.Load()), func(o outcome) {
				t.toCompare.put(o.survey)
				t.toSession.put(o.survey)
				t.notePublication(o, false)
			})
		}
		if err != nil {
			return err
		}
		if !wait.Tick(ctx, tick.C) {
			return ctx.Err()
		}
	}
}

// follow follows the log whenever it can. It returns an error only if the term cannot go on.
func (t *term) follow(ctx context.Context) error {
	for {
		err := t.attempt(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if _, unready := errors.AsType[*notReadyError](err); unready || errors.Is(err, errDeposed) || t.site.closed() {
			return err
		}
		t.resuming = errors.Is(err, errChanged) || errors.Is(err, errAdvance) || t.resuming && errors.Is(err, errClosing)
		pause, yield := t.conclude(err)
		if !t.resuming {
			if err := t.lease.set(ctx, 0, yield); err != nil {
				return err
			}
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// conclude draws the conclusions of the error of an attempt. It returns the pause until the next one, and how long this
// sidecar keeps failing before it lets another try.
func (t *term) conclude(err error) (pause, yield time.Duration) {
	look := t.cfg.Look
	s, advice := judge(err, false)
	switch {
	case errors.Is(err, errChanged), errors.Is(err, errAdvance):
		return 0, neverYield
	case errors.Is(err, errClosing):
		return look / 10, neverYield
	case s == taken, errors.Is(err, errTaken):
		// A sidecar that takes no lease follows. It would put back the column lists that were removed under it.
		t.upkeep.Store(uint32(unblock))
		t.broken = "" // it can read the slot
		t.become(StandBy, "", "")
		return look, neverYield
	case t.broken != "" && s != setting:
		// The next attempt makes a new slot. If that breaks as well, something is wrong that a new slot does not cure.
		t.failures++
		t.become(StandBy, "the change stream cannot be read on: "+t.broken, "")
		t.say(slog.LevelWarn, "the change stream cannot be read on: a new slot will be made, and cached rows flushed",
			"error", err)
		return wait.BackoffAfter(t.failures, look, min(256*look, retryMost)), 2 * retryMost
	}
	t.upkeep.Store(uint32(relax))
	if s != setting {
		t.become(StandBy, err.Error(), "")
		t.say(slog.LevelWarn, "changes made by others cannot be followed at present", "error", err)
		return look, 20 * look
	}
	set, known := errors.AsType[*settingError](err)
	switch {
	case known && set.always:
		t.turnOff(err.Error(), advice)
		return t.cfg.OffRetry, neverYield
	case known && set.degrades:
	case !t.everFollowed():
		t.turnOff(err.Error(), advice)
		return t.cfg.OffRetry, t.cfg.OffRetry
	}
	t.become(StandBy, err.Error(), advice)
	t.say(slog.LevelError, "changes made by others are not followed at present", "error", err, "todo", advice)
	return 4 * look, 20 * look
}

// attempt follows if the slot is free, until something ends that.
func (t *term) attempt(ctx context.Context) error {
	seen, err := t.look(ctx)
	if err != nil {
		return err
	}
	if err := hindrance(t.site.version, t.slot, seen); err != nil {
		return err
	}
	switch {
	case seen.streamed() && seen.slot.process == t.sender:
		return errClosing
	case seen.streamed():
		return errTaken
	}
	if t.site.pooled {
		return pgpool.ErrPooler
	}
	// The stream comes first: a role that may not replicate leaves no publication behind.
	stream, err := openStream(ctx, t.shard, t.cfg)
	if err != nil {
		return err
	}
	defer stream.close()
	if err := t.site.tryFunctions(ctx); err != nil {
		return err
	}
	return t.streamFault(t.lead(ctx, stream, seen))
}

// lead takes the slot and follows.
func (t *term) lead(ctx context.Context, stream *stream, seen sight) error {
	begun := time.Now()
	now, started, err := stream.identify(ctx)
	if err != nil {
		return err
	}
	if started != t.site.started {
		return errors.New("the dsn leads to different servers")
	}
	t.sender = stream.process
	t.upkeep.Store(uint32(unblock))
	var published outcome
	err = t.publisher.publish(ctx, seen.past.slot != "", seen.keyspaces, func(o outcome) {
		published = o
		t.toSession.put(o.survey) // in place of an older one
	})
	if err != nil {
		return err
	}
	if err := t.prepareSlot(ctx, stream, now); err != nil {
		return err
	}
	from, err := t.site.storedPosition(ctx, now.flushed)
	if err != nil {
		return err
	}
	if err := stream.start(ctx, from); err != nil {
		return &streamError{err}
	}
	// The slot may have been advanced until the stream took it. The next attempt then replaces it.
	if gap, err := t.site.gap(ctx); err != nil || gap != "" {
		return cmp.Or(err, errChanged)
	}
	known := slices.Concat(t.known, published.marks(t.cfg.Keyspaces), []string{storesFirstMark})
	if err := t.site.takeOver(ctx, now, t.cfg.Sidecar, known, stream.process, from); err != nil {
		return err
	}
	if _, err := t.look(ctx); err != nil {
		return err
	}
	t.tell(published, seen.keep)
	if err := t.lease.set(ctx, stream.process, neverYield); err != nil {
		return err
	}
	err = newSession(t, stream, published, begun).run(ctx)
	if time.Since(begun) > lasting {
		t.failures = 0
	}
	t.mu.Lock()
	t.acked = 0
	t.mu.Unlock()
	// Before the stream is closed, or the lease would end with it.
	if lost := t.lease.set(ctx, 0, neverYield); errors.Is(lost, errDeposed) {
		return lost
	}
	return err
}

// prepareSlot sees to it that there is a slot which goes on from what has been handed out, or that a flush is owed.
func (t *term) prepareSlot(ctx context.Context, stream *stream, now server) error {
	seen, err := t.site.look(ctx)
	if err != nil {
		return err
	}
	p, why := decide(seen.past, now, seen.slot, t.seen)
	if p == follow {
		gap, err := t.site.gap(ctx)
		if err != nil {
			return err
		}
		if why = cmp.Or(t.broken, gap); why != "" {
			p = replace
		}
	}
	unconfirmed := t.unconfirmed
	t.unconfirmed = 0
	switch p {
	case follow:
		if unconfirmed == 0 {
			return nil
		}
		return stream.advance(ctx, unconfirmed)
	case standBy:
		return errTaken
	case refuse:
		return slotRefusal(t.slot, why)
	case replace:
		t.log.Warn("changes may have been missed: a new replication slot is made, then cached rows are flushed", "why", why)
		if err := t.site.owe(ctx, []string{allKeyspaces}, why); err != nil {
			return err
		}
		if seen.slot != nil {
			if err := t.site.dropSlot(ctx); err != nil {
				return err
			}
		}
		if _, err := t.look(ctx); err != nil {
			return err
		}
	}
	if err := stream.createSlot(ctx, t.cfg.SlotWait); err != nil {
		return err
	}
	t.broken, t.seen, t.stuck = "", 0, recurrence{}
	return t.site.resetPosition(ctx)
}

// streamFault notes whether the slot has to be replaced.
func (t *term) streamFault(err error) error {
	_, ofStream := errors.AsType[*streamError](err)
	if s, _ := judge(err, ofStream); s == broken {
		t.broken = err.Error()
	} else if ofStream && s == passing && t.stuck.note(err, t.seen) {
		t.broken = fmt.Sprintf("the server fails again and again after position %s: %v", t.seen, err)
	}
	return err
}

// tell logs once how the shard is followed from now on.
func (t *term) tell(o outcome, keep string) {
	t.notePublication(o, true)
	t.become(Active, "", "")
	if t.resuming {
		return
	}
	t.counts.takeovers.Inc()
	t.log.Info("reading the shard's WAL", "slot", t.slot, "tables", len(o.covers(t.cfg.Keyspaces).byName))
	if keep == "-1" && !t.warned {
		t.warned = true
		t.log.Warn("max_slot_wal_keep_size is -1: a stopped WAL reader could fill the server's disk; " +
			"set it, to a tenth of the disk or so")
	}
}
