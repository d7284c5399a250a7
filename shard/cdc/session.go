package cdc

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/each"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/shard/keyspace"
)

const (
	// itemsAhead is how many items the reader may be ahead of what hands them out, beside those in the queue.
	itemsAhead = 16
	// notVisiblePause is the first pause until a transaction that was not visible is looked at again. It doubles up to notVisibleMost.
	notVisiblePause = time.Millisecond
	notVisibleMost  = 50 * time.Millisecond
	// gather is the least time from one hand-out to the next: each costs a question to the shard, and a round trip to each cache server concerned. A change
	// that comes after a while of quiet waits for nothing.
	gather = 4 * time.Millisecond
	// longestGather is that time while transactions come faster than they could be handed out one by one.
	longestGather = 20 * time.Millisecond
	// watchEvery is how often the slot itself is looked at.
	watchEvery = 5 * time.Second
	// silence is how long a heartbeat may be under way while nothing at all comes from the server.
	silence = 30 * time.Second
)

// session is one time of following: from taking the slot until something fails. Three goroutines: one reads and takes
// apart, one hands out and owns the queue, one acknowledges.
type session struct {
	*term
	stream    *stream
	signature string // of the survey that it was begun for
	unmade    bool   // the publication is not what it should be, and may be yet
	assemble  *assembler
	beatToken string // begins the content of its heartbeats

	items     chan item
	acked     atomic.Uint64
	begun     time.Time
	heardAt   atomic.Int64 // when the server sent anything, in ns since begun: the wall clock may step
	answerNow wait.Trigger // the server wants to hear from us

	// The rest belongs to the goroutine that hands out.
	queue   queue
	blocked time.Duration // the pause until what is not visible is looked at again; 0: all is visible
	nextAt  time.Time     // the next hand-out gathers until then
	waiting bool          // something was read since, and waits for the next one
	beats   struct {
		sent   uint64
		passed uint64
		local  time.Time // when the last one was sent
		server time.Time // the same by the server's clock
	}
	stored    LSN           // the last position that the session has written to ringside.cdc
	confirmed LSN           // the last position that it has confirmed to the slot; at most stored
	matched   bool          // synchronous_standby_names may have matched the stream
	catchUp   time.Duration // from begun until the first heartbeat came by; 0: it has not
}

// newSession returns the session of a stream that was opened at begun.
func newSession(t *term, stream *stream, o outcome, begun time.Time) *session {
	s := &session{
		term: t, stream: stream, signature: o.signature(), unmade: o.failed != nil, beatToken: rand.Text() + ":",
		begun: begun, items: make(chan item, itemsAhead), answerNow: wait.NewTrigger(),
	}
	s.assemble = newAssembler(o.covers(t.cfg.Keyspaces), t.cfg.pieceKeys(), s.beatToken, t.counts)
	return s
}

func parseBeat(number []byte) uint64 {
	n, err := strconv.ParseUint(string(number), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// run returns what ended it. When ctx ends, what was handed out is acknowledged.
func (s *session) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	defer s.stream.interruptible(ctx)()
	group.Go(func() error { return s.read(ctx) })
	group.Go(func() error { return s.handOut(ctx) })
	group.Go(func() error { return s.acknowledge(ctx) })
	err := group.Wait()
	// If these fail, the next follower is given some changes once more.
	_ = s.storePosition(ctx)
	_ = s.confirm(ctx)
	if s.stored > s.confirmed {
		s.unconfirmed = s.stored
	}
	s.seen = max(s.seen, LSN(s.acked.Load()))
	return err
}

// read takes the stream apart. It stops reading while too much is waiting.
func (s *session) read(ctx context.Context) error {
	put := func(it item) error {
		select {
		case s.items <- it:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for {
		frame, err := s.stream.receive()
		if err != nil {
			return &streamError{errors.Join(ctx.Err(), err)}
		}
		s.heardAt.Store(int64(time.Since(s.begun)))
		var it item
		var ok bool
		switch frame := frame.(type) {
		case keepaliveFrame:
			if frame.answer {
				s.answerNow.Wake()
			}
			it, ok = s.assemble.keepalive(frame.end)
		case dataFrame:
			m, err := decodeMessage(frame.message)
			if err != nil {
				return err
			}
			if it, ok, err = s.assemble.message(m); err != nil {
				return err
			}
		}
		if ok {
			if err := put(it); err != nil {
				return err
			}
		}
	}
}

// acknowledge tells the server regularly how far we are. It goes on while reading has stopped, or the server would
// give us up.
func (s *session) acknowledge(ctx context.Context) error {
	tick := wait.NewTicker(statusEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case <-s.answerNow:
		}
		if err := s.stream.acknowledge(LSN(s.acked.Load()), time.Now()); err != nil {
			return err
		}
	}
}

// handOut hands out what was read, as soon as it is visible.
func (s *session) handOut(ctx context.Context) error {
	if err := s.watchSlot(ctx); err != nil {
		return err
	}
	if err := s.beat(ctx); err != nil {
		return err
	}
	beat, watch := wait.NewTicker(s.cfg.Beat), wait.NewTicker(watchEvery)
	defer beat.Stop()
	defer watch.Stop()
	retry := time.NewTimer(time.Hour)
	defer retry.Stop()
	for {
		items := s.items
		if s.queue.held >= s.cfg.PendingKeys {
			items = nil // what is queued is not visible, or it would have been handed out
		}
		var err error
		select {
		case <-ctx.Done():
			return ctx.Err()
		case it := <-items:
			s.queue.add(it)
			s.takeMore()
			if s.waiting = time.Now().Before(s.nextAt) && s.queue.held < s.cfg.BatchKeys; !s.waiting {
				err = s.deliver(ctx)
			}
		case <-retry.C:
			err = s.deliver(ctx)
		case <-beat.C:
			err = s.tick(ctx)
		case <-watch.C:
			err = s.watchSlot(ctx)
		case v := <-s.toSession:
			err = s.check(ctx, v)
		}
		if err != nil {
			return err
		}
		retry.Stop()
		switch {
		case s.waiting:
			retry.Reset(time.Until(s.nextAt))
		case s.blocked > 0:
			retry.Reset(s.blocked)
		}
	}
}

// tick does what is due every Config.Beat.
func (s *session) tick(ctx context.Context) error {
	// Each heartbeat stores the position. While one is behind a backlog, the slot has to move without it.
	if s.beats.sent > s.beats.passed {
		if err := s.storePosition(ctx); err != nil {
			return err
		}
	}
	if err := s.confirm(ctx); err != nil {
		return err
	}
	if err := s.beat(ctx); err != nil {
		return err
	}
	return s.settleDebt(ctx)
}

// takeMore takes what has been read meanwhile, so that many small transactions share a batch.
func (s *session) takeMore() {
	for s.queue.held < s.cfg.PendingKeys {
		select {
		case it := <-s.items:
			s.queue.add(it)
		default:
			return
		}
	}
}

// deliver hands out all that is visible.
func (s *session) deliver(ctx context.Context) error {
	var now snapshot
	if s.queue.gated() {
		var err error
		if now, err = s.site.snapshot(ctx); err != nil {
			return err
		}
	}
	from, blocked, transactions, progress := 0, 0, 0, false
	var passed uint64
	for more := true; more; {
		var b batch
		b, more = s.queue.next(now, from, s.cfg.BatchKeys)
		if err := s.invalidate(ctx, b); err != nil {
			return err
		}
		s.queue.finish(b)
		passed = max(passed, b.beat)
		from, blocked = b.to, blocked+b.blocked
		transactions += b.transactions
		progress = progress || len(b.keys) > 0 || len(b.flush) > 0
	}
	s.queue.settle()
	s.acked.Store(uint64(s.queue.acked))
	s.nextAt, s.waiting = time.Now().Add(gatherAfter(transactions)), false
	switch {
	case blocked == 0:
		s.blocked = 0
	case progress:
		s.blocked = notVisiblePause
	default:
		s.blocked = wait.Backoff(s.blocked, notVisiblePause, notVisibleMost)
	}
	if passed > s.beats.passed {
		return s.beatPassed(ctx, passed)
	}
	return nil
}

// gatherAfter returns the pause after a hand-out of so many transactions. A writer that waits for each of its changes
// to be seen gets the shortest.
func gatherAfter(transactions int) time.Duration {
	return min(time.Duration(max(transactions, 1))*gather, longestGather)
}

// invalidate hands out one batch, as often as it takes.
func (s *session) invalidate(ctx context.Context, b batch) error {
	names := each.Map(b.flush, func(ks *keyspace.Keyspace) string { return ks.Name })
	if err := s.flush(ctx, names, "the table was truncated, or a changed row cannot be named"); err != nil {
		return err
	}
	if len(b.keys) == 0 {
		return nil
	}
	for i := range b.keys {
		if tabletoken.Is(b.keys[i].Keyspace) {
			b.keys[i].Shard = s.shard.Name
		}
	}
	err := s.insist(ctx, "invalidate", s.cfg.InvalidateTimeout, func(ctx context.Context) error {
		return s.deps.Invalidate(ctx, b.keys)
	})
	if err == nil {
		s.counts.invalidated.Add(float64(len(b.keys)))
	}
	return err
}

// beat sends a heartbeat through the log, unless the last one is still under way.
func (s *session) beat(ctx context.Context) error {
	if s.beats.sent > s.beats.passed {
		heard := s.begun.Add(time.Duration(s.heardAt.Load()))
		// The answers to our acknowledgements come even if nothing changes. While we do not read, the queue says why.
		if len(s.items) == 0 && len(s.queue.entries) == 0 && time.Since(heard) > silence && time.Since(s.beats.local) > silence {
			return fmt.Errorf("nothing was heard on the change stream for %v", time.Since(heard).Round(time.Second))
		}
		return nil
	}
	local := time.Now()
	server, err := s.site.mark(ctx, s.beatToken+strconv.FormatUint(s.beats.sent+1, 10))
	if err != nil {
		return err
	}
	s.beats.sent++
	s.beats.local, s.beats.server = local, server
	return nil
}

// beatPassed notes that all before the heartbeat has been handed out, and lets the others know.
func (s *session) beatPassed(ctx context.Context, number uint64) error {
	s.beats.passed = number
	if s.catchUp == 0 {
		s.catchUp = time.Since(s.begun)
	}
	s.mu.Lock()
	s.asOf = later(s.asOf, s.beats.local)
	if s.complete {
		s.noteWell(s.beats.local)
	}
	s.follower.acked = s.queue.acked
	s.mu.Unlock()
	if err := s.site.passed(ctx, s.beats.server, s.queue.acked); err != nil {
		return err
	}
	s.stored = s.queue.acked
	return nil
}

// watchSlot looks at the slot, and at what is owed.
func (s *session) watchSlot(ctx context.Context) error {
	seen, err := s.look(ctx)
	if err != nil {
		return err
	}
	if seen.due.seq != s.owed.seq {
		s.owed, s.barrier = seen.due, 0
	}
	return s.settleDebt(ctx)
}

// settleDebt flushes what is owed: at once, and if it is owed because a table was not published, once more when all transactions that may have
// changed the table before it was have ended.
func (s *session) settleDebt(ctx context.Context) error {
	if len(s.owed.keyspaces) == 0 {
		return nil
	}
	now, err := s.site.snapshot(ctx)
	if err != nil {
		return err
	}
	if s.barrier != 0 && now.xmin < s.barrier {
		return nil
	}
	names := s.owed.keyspaces
	named := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == allKeyspaces })
	if s.barrier != 0 {
		names = named // a new slot was made when all of those transactions had ended
	}
	if err := s.flush(ctx, names, s.owed.why); err != nil {
		return err
	}
	if s.barrier == 0 && now.xmin < now.xmax && len(named) > 0 {
		s.barrier = now.xmax
		return nil
	}
	if err := s.site.paid(ctx, s.owed); err != nil {
		return err
	}
	s.owed.keyspaces, s.barrier = nil, 0
	_, err = s.look(ctx)
	return err
}

// check ends the session when the tables are not those that are followed: it begins anew with those.
func (s *session) check(ctx context.Context, v survey) error {
	if v.signature() == s.signature && s.unmade {
		if err := s.publisher.publish(ctx, true, nil, func(o outcome) { v = o.survey }); err != nil {
			return err
		}
	}
	if v.signature() != s.signature {
		return errChanged
	}
	return nil
}
