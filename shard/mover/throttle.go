package mover

import (
	"context"
	"fmt"
	"sync"
	"time"

	"ringside/internal/wait"
)

// breathe waits while copying would harm: a standby lags, the log grows too fast, or requests wait for connections. It is no error however long it takes.
func (p *part) breathe(ctx context.Context) error {
	if !p.frozen.IsZero() {
		return nil
	}
	for waited := false; ; waited = true {
		why, err := p.burden(ctx)
		if err != nil || why == "" {
			if waited {
				p.holdUp("")
			}
			return err
		}
		p.holdUp(why)
		p.met.throttled.Inc()
		if p.cancel.Load() {
			return nil
		}
		pause := 100 * time.Millisecond
		if owed := time.Until(p.to.logPaid); owed > 0 {
			pause = min(pause, owed) // pages may be much shorter than a pause
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// burden says what speaks against going on just now; empty: nothing.
func (p *part) burden(ctx context.Context) (string, error) {
	for _, s := range []*side{p.from, p.to} {
		use := p.deps.Use(s.shard)
		if use.OldestWait > p.cfg.QueueLimit {
			return fmt.Sprintf("requests wait %v for a connection to shard %s: lessen its load, "+
				"or run ringside shard set %[2]s --max-connections N", use.OldestWait.Round(time.Millisecond), s.shard), nil
		}
		if time.Now().Before(s.logPaid) {
			return fmt.Sprintf("the log of shard %s may grow by %s a second (max_wal_rate)", s.shard, size(p.deps.MaxWALRate(s.shard))), nil
		}
		if time.Since(s.measured) < time.Second {
			continue
		}
		if err := s.open(ctx); err != nil {
			return "", err
		}
		ctx, cancel := context.WithTimeout(ctx, stepTimeout+overdue)
		defer cancel()
		if why, err := p.lagging(ctx, s); why != "" || err != nil {
			return why, err
		}
		s.measured = time.Now()
	}
	return "", nil
}

// meterLog is called before a page is written to a shard, and what it returns after it: then the next one waits until the log has grown no faster than it may. Archives and
// readers of the log have no lag that could be looked at. What others log counts only while the page is written, so they slow a move and never stop it.
func (p *part) meterLog(ctx context.Context, s *side) (written func(bytes int64) error, err error) {
	var rate int64
	if p.deps.MaxWALRate != nil {
		rate = p.deps.MaxWALRate(s.shard)
	}
	if rate == 0 {
		return func(int64) error { return nil }, nil
	}
	end := func() (int64, bool, error) {
		ctx, cancel := p.bounded(ctx)
		defer cancel()
		return s.position(ctx, "pg_current_wal_insert_lsn")
	}
	begun := time.Now()
	before, _, err := end()
	return func(bytes int64) error {
		after, ok, err := end()
		if !ok {
			before, after = 0, logPerByte*bytes
		}
		if err == nil {
			s.logPaid = begun.Add(time.Duration(float64(after-before) / float64(rate) * float64(time.Second)))
		}
		return err
	}, err
}

// logPerByte is about how much log a copied byte makes, with its indexes, for a server that does not tell.
const logPerByte = 4

// usedFrom is how many requests of this sidecar a second make a shard one that is in use.
const usedFrom = 2

// counts takes note of how many requests of this sidecar the shard has served by now. What others send it is believed to be alike.
func (s *side) counts(served uint64, now time.Time) {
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
func (p *part) gently() bool { return p.pace == nil && (!p.from.alone || !p.to.alone) }

// page is about how long one page is to take: the more requests suffer, the less, since one that meets a page may wait for all of it.
func (p *part) page() time.Duration {
	if p.gently() {
		return time.Duration(float64(p.cfg.Page) / min(8*p.toll.rest(), 32))
	}
	return p.cfg.Page
}

// rest lets others have the shards after work that took so long.
func (p *part) rest(ctx context.Context, took time.Duration) error {
	return p.restUpTo(ctx, took, restMost)
}

// restUpTo is rest for at most so many times as long as the work took.
func (p *part) restUpTo(ctx context.Context, took time.Duration, most float64) error {
	if !p.frozen.IsZero() {
		return nil
	}
	if time.Since(p.lookedAt) > 2*took {
		p.looked = Use{} // something else went on since then, or nothing
	}
	p.uses(p.toll.whileWorking)
	share := restAlone
	if p.gently() {
		share = min(p.toll.rest(), most)
	}
	err := wait.Sleep(ctx, p.toll.owe(time.Duration(share*float64(took)), time.Now()))
	p.uses(p.toll.whileResting)
	return err
}

// uses tells then how the shards have been used since it last looked.
func (p *part) uses(then func(since Use)) {
	var now Use
	for _, s := range []*side{p.from, p.to} {
		of := p.deps.Use(s.shard)
		s.counts(of.Served, time.Now())
		now.Served += of.Served
		now.Held += of.Held
	}
	last := p.looked
	p.looked, p.lookedAt = now, time.Now()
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
