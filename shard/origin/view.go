package origin

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/internal/pollrelay"
	"ringside/internal/wait"
	"ringside/shard"
)

const (
	firstPause = 50 * time.Millisecond // between two attempts to reach a shard
	maxPause   = time.Second
	minPause   = 10 * time.Millisecond // however often it is poked
	minAnswer  = 500 * time.Millisecond
	// pooledAnswer is how long a poll waits behind a transaction pooler. To give up early would turn a brief stall of
	// the shard into a lasting one:
	//
	//  1. The polls of hundreds of sidecars queue in the pooler, and time out.
	//  2. The pooler ends the server sessions of the clients that have left, and opens others, which have no plans.
	//  3. The sidecars connect again, which takes several statements each. Their next polls time out too.
	pooledAnswer = 5 * time.Second
)

// word is what one shard said about its view. It outlives the pools of the shard, so that whoever holds the Confirmation keeps it.
type word struct {
	name         string
	confirmation shard.Confirmation
	prober       atomic.Pointer[prober] // see Fleet.SetProbe
	failover     failoverTracker
	homeCatalog  publishedStamp

	mu      sync.Mutex                      // taken for every answer: what a pool says after it was replaced must not count
	speaker *pool                           // whose answers count
	since   time.Time                       // answers to earlier questions do not count
	last    shard.View                      // the newest heard of the speaker
	outbox  outboxRow                       // of the last answer that told of it
	heard   func(name string, v shard.View) // may be nil
	holds   func(name string)               // likewise

	lastAt      time.Time // when last was first heard
	incarnation incarnation
}

// listen makes the answers of p count and no others; p may be nil.
func (w *word) listen(p *pool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.speaker = p
}

// unlearn is listen to somebody who may speak of another database.
func (w *word) unlearn(p *pool) {
	w.forget()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.speaker, w.last, w.outbox = p, shard.View{}, outboxRow{}
	w.incarnation.state = incarnationUnknown
}

// forget makes whatever was asked until now count no more, also if the answer is still to come.
func (w *word) forget() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Now()
	w.confirmation.Forget()
}

// said records an answer that a pool got to a question asked at that time for the view and the outbox, and announces the view if it is a newer one.
// Announcements of one shard are made one after another, in the order of the views.
func (w *word) said(by *pool, v shard.View, asked time.Time, box outboxRow) {
	w.hear(by, v, asked, func() {
		w.confirmation.Confirm(v, asked, w.incarnation.withheld(box.withheld()))
		w.outbox = box
		if box.rows > 0 && w.holds != nil {
			w.holds(w.name)
		}
	})
}

// mentioned is said for an answer that did not tell what is in the outbox.
func (w *word) mentioned(by *pool, v shard.View, asked time.Time) {
	w.hear(by, v, asked, func() { w.confirmation.Learn(v) })
}

func (w *word) hear(by *pool, v shard.View, asked time.Time, record func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.speaker != by || asked.Before(w.since) || v == (shard.View{}) {
		return
	}
	record()
	if !w.last.Less(v) {
		return
	}
	w.last, w.lastAt = v, time.Now()
	if w.heard != nil {
		w.heard(w.name, v)
	}
}

// remembers is what was last heard of the shard's outbox.
func (w *word) remembers() outboxRow {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.outbox
}

// repeated records that the shard was asked at that time, had nothing in its outbox and still was at the view of which somebody's transaction just
// passed the fence. The fence does not tell View.From, so this counts only if the view was heard before.
func (w *word) repeated(by *pool, v shard.View, asked time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.speaker == by && !asked.Before(w.since) && w.last.Same(v) {
		w.confirmation.Confirm(w.last, asked, w.incarnation.withheld(nil))
	}
}

// watch keeps the shard's view confirmed until the context or the pool ends, by polls or by the answers that other
// sidecars relay. It is the only one that declares the shard down or up, and while the shard is down the only one that
// asks.
func (p *pool) watch(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	poller := newPoller(p)
	defer poller.gate.start(ctx)()
	defer poller.monitor.Release()
	defer poller.relay.close()

	timer := time.NewTimer(0)
	defer timer.Stop()
	failures := 0
	var answered, due time.Time
	for poked := false; ctx.Err() == nil; poked = false {
		select {
		case <-ctx.Done():
			return
		case <-p.stop:
			return
		case <-p.poke:
			// A burst of pokes is one question, or two.
			if wait.Sleep(ctx, minPause-time.Since(answered)) != nil {
				return
			}
			poked = true
		case <-poller.relay.news():
		case <-timer.C:
		}
		poller.followTurns()
		if !poked && poller.restsReplica() {
			timer.Reset(wait.Period(poller.span()))
			continue
		}
		routine := !poked && failures == 0
		if routine {
			if until, rests := poller.rest(); rests {
				answered = time.Now()
				timer.Reset(time.Until(until))
				continue
			}
		}
		switch early := time.Until(due); {
		case !poked && early > 0: // a relayed answer has woken it
			timer.Reset(early)
			continue
		case routine && poller.monitor.MaySkip(answered, poller.relay.isLate(poller.span())):
			due = wait.Aligned(time.Now(), nextQuestion(poller.span(), 0, rand.Float64()))
		default:
			asked := time.Now()
			if poller.poll(ctx) == nil {
				failures = 0
			} else {
				failures++
			}
			answered = time.Now()
			due = wait.Aligned(asked, nextQuestion(poller.span(), failures, rand.Float64()))
		}
		timer.Reset(max(time.Until(due), minPause))
	}
}

// poll is one round of the pool's Monitor.
func (q *poller) poll(ctx context.Context) error {
	err := q.ask(ctx, time.Now())
	if q.monitor.Silent(ctx, err) {
		err = errSilent
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	q.pool.judge(err)
	q.followTurns()
	q.failProbe(err)
	if q.crowded {
		q.monitor.Yield()
	}
	q.monitor.Maintain()
	return err
}

// nextQuestion is how long after one question the next is due. Questions answered come somewhat more often than every half ttl, with a
// spread that keeps many sidecars apart; after failures the pause grows.
func nextQuestion(ttl time.Duration, failures int, random float64) time.Duration {
	if failures == 0 {
		return time.Duration(float64(ttl) * (0.40 + 0.06*random))
	}
	pause := wait.BackoffAfter(failures, firstPause, maxPause)
	return time.Duration(float64(pause) * (0.75 + 0.25*random))
}

var errSilent = errors.New("it accepts connections, and does not answer them")

// judge draws the breaker's conclusion from one question.
func (p *pool) judge(err error) {
	wrong, isWrong := errors.AsType[*WrongShardError](err)
	switch {
	case err == nil:
		p.patience.Answered()
		p.markUp()
	case isWrong:
		p.markDown(&shard.DownError{Shard: p.name, Err: wrong})
	case pgpool.IsNoSlot(err):
		if !errors.Is(err, pgpool.ErrNoConnectPermit) {
			p.markUp() // it was reached, and would not let us in
		}
		p.markWrong(err)
	case errors.Is(err, errReadOnly), isForeign(err):
		p.markDown(err)
	case err == errSilent:
		p.markDown(&shard.DownError{Shard: p.name, Err: err})
	case isConnectFailure(err):
		if pgpool.IsTimeout(err) {
			p.patience.Late()
		}
		p.markDown(&shard.DownError{Shard: p.name, Err: err})
	default:
		p.markWrong(err)
	}
}

// poller asks one shard for its view over a session of its own, when the limit leaves one.
type poller struct {
	pool    *pool
	monitor *pgpool.Monitor
	relay   *relay
	gate    *catalogGate

	crowded   bool // by the last answer: a sidecar without any session waits for one
	contended bool // by the last answer: a change has LockGlobal, or queues for it
	undivided bool // the last call of arbitrate has failed

	overdue overdueForm // by the last answer

	hasIncarnation bool // polls call ringside.cache_valid_from
	hadIncarnation bool // by the last answer, whatever has failed since: they could

	probeAfter time.Time // a probe has failed: polls carry none until then
}

func newPoller(p *pool) *poller {
	return &poller{pool: p, monitor: pgpool.NewMonitor(p.sessions), relay: newRelay(p), gate: newCatalogGate(p)}
}

// rest takes a relayed answer in place of a poll. It reports whether that will do, and until when.
func (q *poller) rest() (until time.Time, ok bool) {
	p := q.pool
	role := q.relay.role(q.span())
	q.monitor.SetRelays(role == pollrelay.Poller)
	if role != pollrelay.Follower {
		return time.Time{}, false
	}
	if a, asked, isNew := q.relay.next(); isNew {
		q.applyRelayed(a, asked)
		p.timings.relayed.Inc()
	}
	until = q.relay.freshUntil(q.span())
	loads, _ := p.queuedLoads(time.Now())
	return until, time.Now().Before(until) && q.monitor.Rest(q.relay.signals, loads)
}

// followTurns keeps an expired confirmation from counting while sidecars take turns at the connections. The shard is
// reachable then, so when_shard_unreachable does not apply: the next read goes to the shard, and renews it.
func (q *poller) followTurns() {
	if p := q.pool; p.standby == nil {
		p.word.confirmation.DistrustExpired(p.sessions.TakesTurns() && p.sessions.Refusal() == nil)
	}
}

// ask asks once, and once more over a new connection if the one at hand turns out dead.
func (q *poller) ask(ctx context.Context, asked time.Time) error {
	p := q.pool
	q.crowded = false
	sharing := q.monitor.MustShare()
	start := time.Now()
	if sharing && p.sessions.Held() > 0 {
		defer since(p.timings.poll, start)
		return q.askShared(ctx)
	}
	if own := q.monitor.Conn(); own != nil {
		err := q.question(ctx, own, asked)
		if err == nil || !own.IsClosed() && !errors.Is(err, errReadOnly) {
			since(p.timings.poll, start)
			return err
		}
		q.abandon(err)
	}
	err := q.askAnew(ctx)
	if errors.Is(err, errReadOnly) && q.monitor.Conn() != nil {
		q.abandon(err) // it was not new, but had been idle in the pool
		err = q.askAnew(ctx)
	}
	if sharing {
		q.monitor.Release()
	}
	return err
}

// askAnew takes a session for its own and asks over it, or over one that requests use too if the shard has none to spare.
func (q *poller) askAnew(ctx context.Context) error {
	sessions := q.pool.sessions
	connecting, cancel := context.WithTimeout(ctx, 2*sessions.ConnectTimeout()+pgpool.StarvingWait+minAnswer)
	defer cancel()
	switch err := q.monitor.Reserve(connecting); {
	case pgpool.IsNoSlot(err) && sessions.Held() > 0:
		return q.askShared(ctx)
	case err != nil:
		return err
	}
	return q.question(ctx, q.monitor.Conn(), time.Now())
}

// abandon closes its session, with all others if they are no better.
func (q *poller) abandon(err error) {
	if react(err).reset {
		q.pool.sessions.Reset()
	}
	q.monitor.Release()
}

// askShared asks over a session that requests use too, before any that waits for it; once more if that one leads to a standby by now.
func (q *poller) askShared(ctx context.Context) error {
	p := q.pool
	ctx, cancel := context.WithTimeout(ctx, max(p.cfg.WriteTimeout, pooledAnswer)+2*p.sessions.ConnectTimeout()+minAnswer)
	defer cancel()
	once := func() error {
		session, err := q.monitor.Borrow(ctx)
		if err != nil {
			return err
		}
		defer session.Release()
		if err = q.question(ctx, session.Conn(), time.Now()); errors.Is(err, errReadOnly) {
			p.sessions.Reset()
		}
		return err
	}
	err := once()
	if errors.Is(err, errReadOnly) {
		err = once()
	}
	return err
}

func (q *poller) question(ctx context.Context, conn *pgx.Conn, asked time.Time) error {
	p := q.pool
	round := q.relay.announce(q.span())
	limit := max(p.cfg.ViewTTL, minAnswer) // a later answer confirms nothing any more
	if pgpool.Shared(conn) {
		limit = max(limit, pooledAnswer)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := p.requireOwner(ctx, conn); err != nil {
		return err
	}
	if p.standby != nil {
		signals, err := p.standby.question(ctx, conn, q.monitor.NoDemandSQL())
		q.crowded = signals.Starving
		if err == nil {
			q.arbitrate(ctx, conn, signals)
		}
		return err
	}
	a, err := q.read(ctx, conn, asked)
	if err != nil {
		return err
	}
	q.apply(a, asked)
	q.relay.publish(round, a, asked)
	q.crowded = a.Signals.Starving
	q.noteContention(ctx, conn, a.Contended)
	loads, _ := p.queuedLoads(time.Now())
	q.arbitrate(ctx, conn, a.Signals)
	q.monitor.SampleActivity(ctx, conn, loads)
	q.relay.renewSecret(ctx, conn, q.span())
	q.gate.check(ctx, conn)
	return nil
}

// arbitrate divides the shard's connections between rows and SQL clients. A failure does not fail the poll.
func (q *poller) arbitrate(ctx context.Context, conn *pgx.Conn, s pgpool.Signals) {
	err := q.monitor.Arbitrate(ctx, conn, s)
	if err != nil && !q.undivided && !errors.Is(err, context.Canceled) {
		q.pool.log.Warn("dividing the shard's connections among SQL clients", "shard", q.pool.name, "error", err)
	}
	q.undivided = err != nil
}

// viewRow is a row of ringside.view as it is scanned.
type viewRow struct {
	epoch    int64
	phase    int16
	previous int64
}

func (r viewRow) view() shard.View {
	return shard.View{Epoch: uint64(r.epoch), Phase: shard.Phase(r.phase), From: uint64(r.previous)}
}
