package mover

import (
	"context"
	"fmt"
	"sync"
	"time"

	"ringside/internal/wait"
)

// throttle keeps a part's work from harming the shards' other users: it sizes the pages, and waits between them.
type throttle struct {
	*job
	pace *pace // nil: it adapts to the load
	toll *toll

	loads    [2]shardLoad // of the source and the destination
	looked   Use          // how the shards had been used when that was last looked at
	lookedAt time.Time
	logPaid  time.Time // until then the destination's log of the last page is more than its rate allows
}

// shardLoad is what a throttle has measured of one shard.
type shardLoad struct {
	measured time.Time // when the lag of its standbys was last found small
	served   uint64    // requests of this sidecar when they were last counted
	counted  time.Time
	alone    bool // no other client uses it, as far as that tells
}

// breathe waits while copying would harm: a standby lags, the log grows too fast, or requests wait for connections. It is no error however long it takes.
func (t *throttle) breathe(ctx context.Context) error {
	if t.block.active() {
		return nil
	}
	for waited := false; ; waited = true {
		why, err := t.burden(ctx)
		if err != nil || why == "" {
			if waited {
				t.holdUp("")
			}
			return err
		}
		t.holdUp(why)
		t.met.throttled.Inc()
		if t.cancel.Load() {
			return nil
		}
		pause := 100 * time.Millisecond
		if owed := time.Until(t.logPaid); owed > 0 {
			pause = min(pause, owed) // pages may be much shorter than a pause
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// burden says what speaks against going on just now; empty: nothing.
func (t *throttle) burden(ctx context.Context) (string, error) {
	for i, s := range []*side{t.from, t.to} {
		use := t.deps.Use(s.shard)
		if use.OldestWait > t.cfg.QueueLimit {
			return fmt.Sprintf("requests wait %v for a connection to shard %s: lessen its load, "+
				"or run ringside shard set %[2]s --max-connections N", use.OldestWait.Round(time.Millisecond), s.shard), nil
		}
		if !s.source && time.Now().Before(t.logPaid) {
			return fmt.Sprintf("the log of shard %s may grow by %s a second (max_wal_rate)", s.shard, size(t.deps.MaxWALRate(s.shard))), nil
		}
		if time.Since(t.loads[i].measured) < time.Second {
			continue
		}
		if err := s.open(ctx); err != nil {
			return "", err
		}
		ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
		defer cancel()
		if why, err := t.lagging(ctx, s); why != "" || err != nil {
			return why, err
		}
		t.loads[i].measured = time.Now()
	}
	return "", nil
}

// meterLog is called before a page is written to the destination, and what it returns after it: then the next one waits
// until the log has grown no faster than it may. Archives and readers of the log have no lag that could be looked at.
// What others log counts only while the page is written, so they slow a move and never stop it.
func (t *throttle) meterLog(ctx context.Context) (written func(bytes int64) error, err error) {
	var rate int64
	if t.deps.MaxWALRate != nil {
		rate = t.deps.MaxWALRate(t.to.shard)
	}
	if rate == 0 {
		return func(int64) error { return nil }, nil
	}
	end := func() (int64, bool, error) {
		ctx, cancel := t.bounded(ctx)
		defer cancel()
		return t.to.position(ctx, "pg_current_wal_insert_lsn")
	}
	begun := time.Now()
	before, _, err := end()
	return func(bytes int64) error {
		after, ok, err := end()
		if !ok {
			before, after = 0, logPerByte*bytes
		}
		if err == nil {
			t.logPaid = begun.Add(time.Duration(float64(after-before) / float64(rate) * float64(time.Second)))
		}
		return err
	}, err
}

// logPerByte is about how much log a copied byte makes, with its indexes, for a server that does not tell.
const logPerByte = 4

// usedFrom is how many requests of this sidecar a second make a shard one that is in use.
const usedFrom = 2

// counts takes note of how many requests of this sidecar the shard has served by now. What others send it is believed to be alike.
func (s *shardLoad) counts(served uint64, now time.Time) {
	if since := now.Sub(s.counted); !s.counted.IsZero() {
		if since < time.Second { // too short to tell
			return
		}
		s.alone = served < s.served || float64(served-s.served) <= usedFrom*since.Seconds() // its pool may be a new one
	}
	s.served, s.counted = served, now
}

// gently reports whether others use one of the shards, or may: then a part of the time is theirs alone, in short turns.
// An operator's rate overrules that.
func (t *throttle) gently() bool { return t.pace == nil && (!t.loads[0].alone || !t.loads[1].alone) }

// page is about how long one page is to take: the more requests suffer, the less, since one that meets a page may wait for all of it.
func (t *throttle) page() time.Duration {
	if t.gently() {
		return time.Duration(float64(t.cfg.Page) / min(8*t.toll.rest(), 32))
	}
	return t.cfg.Page
}

// rest lets others have the shards after work that took so long.
func (t *throttle) rest(ctx context.Context, took time.Duration) error {
	return t.restUpTo(ctx, took, restMost)
}

// restUpTo is rest for at most so many times as long as the work took.
func (t *throttle) restUpTo(ctx context.Context, took time.Duration, most float64) error {
	if t.block.active() {
		return nil
	}
	if time.Since(t.lookedAt) > 2*took {
		t.looked = Use{} // something else went on since then, or nothing
	}
	t.uses(t.toll.whileWorking)
	share := restAlone
	if t.gently() {
		share = min(t.toll.rest(), most)
	}
	err := wait.Sleep(ctx, t.toll.owe(time.Duration(share*float64(took)), time.Now()))
	t.uses(t.toll.whileResting)
	return err
}

// uses tells then how the shards have been used since it last looked.
func (t *throttle) uses(then func(since Use)) {
	var now Use
	for i, s := range []*side{t.from, t.to} {
		of := t.deps.Use(s.shard)
		t.loads[i].counts(of.Served, time.Now())
		now.Served += of.Served
		now.Held += of.Held
	}
	last := t.looked
	t.looked, t.lookedAt = now, time.Now()
	if last != (Use{}) && now.Served >= last.Served && now.Held >= last.Held { // else a pool is a new one
		then(Use{Served: now.Served - last.Served, Held: now.Held - last.Held})
	}
}

// How long the mover rests, in times of how long it has worked before.
const (
	restAlone = 0.125 // nobody else uses the shards
	restFirst = 2.0   // little is known yet
	restLeast = 0.5
	restMost  = 6.0
	// restLocked is the most while the owners of vnodes are marked. That transaction holds locks that writers may wait
	// for, and every part has four of them, however few its rows are.
	restLocked = 2.0

	// restLongest is the longest rest: there are some within a transaction.
	restLongest = 200 * time.Millisecond
)

// toll is by how much requests take longer while the mover works than while it rests, on the average. On a server with processors to spare that is next to
// nothing, and to rest is only to lose time; where work takes from others what they need, the mover leaves them most of the time. All parts share it.
type toll struct {
	mu            sync.Mutex // guards the following
	working, idle spell
	restsUntil    time.Time
}

// spell is how the shards are used meanwhile: of late, above all.
type spell struct {
	served float64 // requests
	held   float64 // seconds
}

const (
	// tollFrom is how many requests have to be known of each.
	tollFrom = 20
	// tollOf is of how many requests, about, the average is.
	tollOf = 400
)

func (s *spell) add(since Use) {
	s.served += float64(since.Served)
	s.held += since.Held.Seconds()
	if s.served > tollOf {
		s.held *= tollOf / s.served
		s.served = tollOf
	}
}

func (t *toll) whileWorking(since Use) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.working.add(since)
}

func (t *toll) whileResting(since Use) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.idle.add(since)
}

// owe returns how long a part rests that owes so much. Its rest begins when that of the others is over: else one that tidies up would work in those of one that copies.
func (t *toll) owe(rest time.Duration, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	rest = min(max(t.restsUntil.Sub(now), 0)+rest, restLongest)
	t.restsUntil = now.Add(rest)
	return rest
}

// rest is how long to rest, in times of the work: while requests take an eighth longer because of it, as long as it takes.
func (t *toll) rest() float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.working.served < tollFrom || t.idle.served < tollFrom || t.idle.held <= 0 {
		return restFirst
	}
	longer := t.working.held/t.working.served/(t.idle.held/t.idle.served) - 1
	return min(max(8*longer, restLeast), restMost)
}
