package cdc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/internal/pollsql"
	"ringside/shard/keyspace"
)

// follower is this sidecar's part in following one shard: it waits for the shard's lease, holds it for a term, and
// knows how the shard is followed in either case.
type follower struct {
	shard    Shard
	cfg      Config
	deps     Deps
	counts   *counters
	log      *slog.Logger
	slot     string
	token    string // stands for this process in the lease
	asker    *asker
	known    []string     // the keyspaces, as describe gives them
	outdated atomic.Bool  // another one with other keyspaces is to take its place
	removed  atomic.Bool  // the shard is one no more
	renamed  atomic.Bool  // the shard has another slot
	won      wait.Trigger // a question has got the lease
	calls    sync.Mutex   // held during a call of Deps.Invalidate or Deps.Flush

	// These belong to the goroutine that follows.
	seen     LSN    // the highest position that was acknowledged here
	broken   string // why the slot cannot be read on from; "": it can
	stuck    recurrence
	failures int  // in a row
	warned   bool // of max_slot_wal_keep_size

	mu        sync.Mutex // guards the following
	stage     stage
	role      Role
	reason    string // of the role
	advice    string // what to do about reason
	failure   string // why this sidecar's last term ended
	trouble   string // what hinders following, by the shard's state
	hindrance string // why the last call of Deps failed
	hazard    string // see State.Hazard
	asOf      time.Time
	wellAt    time.Time // when the shard was last seen not to be degraded, or the follower was made
	excusedAt time.Time // when it was last seen not to be complete; zero until it has been well once
	lostAt    time.Time // when its slot was last seen to be gone
	outgrown  bool      // see State.SlotOutgrown
	complete  bool      // nothing is owed, and the follower knows our keyspaces
	heard     sight
	heardAt   time.Time // when heard was asked for
	left      map[string]string
	acked     LSN
	logged    string
	walSaid   string // the last wal_status that was logged
	allSaid   bool   // the publication for all tables was warned of
}

// stage is where a follower stands with the lease.
type stage uint8

const (
	resting  stage = iota // it only looks
	claiming              // each of its questions claims the lease
	holding
)

func newFollower(s Shard, cfg Config, deps Deps, counts *counters, log *slog.Logger) *follower {
	f := &follower{
		shard: s, cfg: cfg, deps: deps, counts: counts, log: log.With("shard", s.Name), slot: s.slot(), role: Starting,
		asker: &asker{shard: s.Name, slot: s.slot()}, won: wait.NewTrigger(), stage: claiming,
		wellAt: time.Now(),
	}
	f.known = each.Map(cfg.Keyspaces, describe)
	slices.Sort(f.known)
	return f
}

// describe tells keyspaces apart that make different keys of the same rows.
func describe(ks *keyspace.Keyspace) string {
	return fmt.Sprintf("%s %s %s %s", ks.Name, ks.Table, ks.Pattern, ks.ShardBy)
}

// passive reports whether this sidecar has no use for the shard's log.
func (f *follower) passive() bool { return f.cfg.NoLog || f.uncached() }

// uncached reports whether nothing of the shard is cached.
func (f *follower) uncached() bool { return len(f.cfg.Keyspaces) == 0 && !f.shard.Tokens }

// run returns when ctx has ended.
func (f *follower) run(ctx context.Context) {
	for {
		err := f.awaitLease(ctx)
		if err == nil {
			err = f.hold(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		f.setStage(resting)
		if sleep(ctx, f.afterTerm(err)) != nil {
			return
		}
		f.setStage(claiming)
	}
}

func (f *follower) setStage(s stage) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stage = s
}

// sleep waits for about d. Its error is that of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	return wait.Sleep(ctx, jitter(d, rand.N[time.Duration]))
}

// afterTerm draws the conclusions of what ended a term, and returns the pause until the lease is claimed again.
func (f *follower) afterTerm(err error) time.Duration {
	switch {
	case errors.Is(err, errRetired):
		return f.cfg.OffRetry
	case errors.Is(err, errDeposed):
		f.become(StandBy, "", "")
		return f.cfg.Look
	}
	f.mu.Lock()
	f.failure = err.Error()
	f.mu.Unlock()
	f.become(Down, err.Error(), "")
	if _, unready := errors.AsType[*notReadyError](err); unready {
		return 2 * f.cfg.Look
	}
	f.say(slog.LevelWarn, "changes made by others cannot be followed at present", "error", err)
	return f.cfg.Look
}

// awaitLease returns nil once this sidecar has the lease. Unless Config.Polled, it asks over a session of its own.
func (f *follower) awaitLease(ctx context.Context) error {
	if f.cfg.Polled {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-f.won:
			return nil
		}
	}
	site, err := f.openOwned(ctx)
	if err != nil {
		return err
	}
	defer site.close()
	for {
		asked := time.Now()
		seen, err := site.ask(ctx, f.claim())
		if err != nil {
			return err
		}
		if f.standBy(seen, asked) {
			return nil
		}
		if err := sleep(ctx, f.cfg.Look); err != nil {
			return err
		}
	}
}

// claim returns the request for the lease that the next question is to carry.
func (f *follower) claim() claim {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stage != claiming || f.uncached() && !f.heard.leftovers() {
		return claim{}
	}
	return claim{token: f.token, sidecar: f.cfg.Sidecar, follows: !f.passive(), lease: f.cfg.leaseLength()}
}

// probe implements Followers.Probe. The holder of the lease asks too, since its polls may be relayed to the others.
func (f *follower) probe() *shard.Probe {
	q, asked := f.asker.question(f.claim()), time.Now()
	return &shard.Probe{SQL: q.sql, Args: q.args, Answer: func(text string, err error) {
		value, delay, relayed := pollsql.CutRelayed(text)
		seen, err := q.read(value, err)
		seen.won = seen.won && !relayed // it was the other sidecar's claim
		switch {
		case err != nil:
			f.unheard(err)
		case f.holds(): // its term has a session of its own
		case f.standBy(seen, asked.Add(-delay)):
			f.won.Wake()
		}
	}}
}

func (f *follower) holds() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stage == holding
}

// unheard notes that a poll has failed. The poller logs that.
func (f *follower) unheard(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stage != holding {
		f.role, f.reason, f.advice = Down, err.Error(), ""
	}
}

// standBy takes in what a sidecar without the lease hears, and reports whether it has just got the lease.
func (f *follower) standBy(s sight, asked time.Time) (won bool) {
	f.hear(s, asked)
	f.mu.Lock()
	if f.stage == holding {
		f.mu.Unlock()
		return false
	}
	if won = s.won && f.stage == claiming; won {
		f.stage = holding
	}
	if s.streamed() {
		f.failure = ""
	}
	f.left, f.hazard = s.report.Left, s.report.Hazard
	if !s.report.Off {
		f.role, f.reason, f.advice = StandBy, cmp.Or(s.report.Reason, f.failure), s.report.Advice
	}
	f.mu.Unlock()
	if s.report.Off {
		f.turnOff(s.report.Reason, s.report.Advice)
	}
	return won
}

// report returns what the other sidecars are to know while this one holds the lease.
func (f *follower) report() report {
	if f.passive() {
		return report{}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return report{
		Off: f.role == Off, Reason: cmp.Or(f.reason, f.hindrance), Advice: f.advice, Hazard: f.hazard, Left: f.left,
	}
}

// hear takes in what the shard says. asked is when it was asked.
func (f *follower) hear(s sight, asked time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if asked.Before(f.heardAt) {
		return
	}
	f.heard, f.heardAt = s, asked
	wasComplete := f.complete
	f.complete, f.trouble = false, ""
	switch {
	case s.past.slot != "" && (s.slot == nil || s.slot.walStatus == "lost"):
		f.trouble = "the replication slot is gone"
		if s.past.slot == f.slot { // else the slot is getting another name
			// The follower drops a slot that was given up, so the same loss is seen again without it.
			sameLoss := asked.Sub(f.lostAt) < f.cfg.LagLimit
			f.outgrown = s.slot.outgrown() || s.slot == nil && f.outgrown && sameLoss
			f.lostAt = asked
		}
	case len(s.due.keyspaces) > 0:
		f.trouble = "cached rows must be flushed first: " + s.due.why
	case includes(s.keyspaces, f.known):
		f.complete = true
	case s.follower != "":
		f.trouble = "the WAL reader " + s.follower + " does not know all keyspaces of this sidecar"
	}
	if s.aged {
		f.asOf = later(f.asOf, asked.Add(-s.age))
	}
	if !degraded(f.role, f.asOf, asked, f.complete, f.cfg.LagLimit) {
		f.noteWell(asked)
	}
	if !(f.complete && wasComplete) && !f.excusedAt.IsZero() {
		f.excusedAt = asked
	}
	if s.slot == nil || s.slot.database != s.database || s.slot.walStatus == f.walSaid {
		return
	}
	f.walSaid = s.slot.walStatus
	if level, text := walAlarm(s.slot.walStatus); text != "" {
		f.log.Log(context.Background(), level, text, "slot", f.slot, "wal_status", s.slot.walStatus,
			"retained_bytes", s.slot.retained, "safe_bytes", s.slot.safe)
	}
}

// noteWell records that the shard was not degraded at that time. The caller holds mu.
func (f *follower) noteWell(at time.Time) {
	if f.excusedAt.IsZero() {
		f.excusedAt = f.wellAt
	}
	f.wellAt = later(f.wellAt, at)
}

// notePublication takes in what the publication covers and what harm it can do, and logs what is new. following says
// that this sidecar is about to read the slot; while no sidecar does, what is covered means nothing.
func (f *follower) notePublication(o outcome, following bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if o.hazard != "" && o.hazard != f.hazard {
		f.log.Warn("the publication can block writes or migrations", "todo", o.hazard, "error", o.failed)
	}
	f.hazard = o.hazard
	if len(o.publication.others) > 0 && !f.allSaid {
		f.allSaid = true
		f.log.Warn("a publication for all tables has ringside's tables too: a subscriber that lacks them stops",
			"publications", o.publication.others,
			"todo", "publish FOR TABLES IN SCHEMA instead, or create the tables of the schema ringside on the subscriber")
	}
	if f.passive() || !following && (f.role != StandBy || !f.heard.streamed()) {
		return
	}
	left := o.covers(f.cfg.Keyspaces).left
	for _, ks := range f.cfg.Keyspaces {
		if f.shard.Secondary && o.relations[ks.Table].oid == 0 {
			delete(left, ks.Name)
		}
	}
	for name, why := range left {
		if why != f.left[name] {
			f.log.Warn("a keyspace is not followed: direct writes leave its rows stale until their TTL ends",
				"keyspace", name, "why", why)
		}
	}
	if following && o.failed != nil {
		f.log.Warn("the publication is not what it should be", "error", o.failed)
	}
	f.left = left
}

func (f *follower) everFollowed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.heard.past.slot != ""
}

// walAlarm says how bad the wal_status of a slot is; "" if it is not.
func walAlarm(status string) (slog.Level, string) {
	switch status {
	case "extended":
		return slog.LevelWarn, "the replication slot keeps more log than max_wal_size"
	case "unreserved":
		return slog.LevelError, "the replication slot keeps more log than max_slot_wal_keep_size and is about to be lost"
	case "lost":
		return slog.LevelError, "the replication slot was lost"
	}
	return slog.LevelInfo, ""
}

func includes(all, some []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(all, s) })
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func (f *follower) become(r Role, reason, advice string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if reason == "" {
		f.logged, f.failure = "", ""
	}
	f.role, f.reason, f.advice = r, reason, advice
}

// turnOff makes the shard Off, and says so once.
func (f *follower) turnOff(reason, advice string) {
	f.become(Off, reason, advice)
	if !f.passive() {
		f.say(slog.LevelWarn, "changes made by others are not followed: cached rows may be as old as their TTL",
			"error", reason, "todo", advice)
	}
}

// say logs an error, unless it is the one that was logged last.
func (f *follower) say(level slog.Level, text string, attrs ...any) {
	what := fmt.Sprint(text, attrs)
	f.mu.Lock()
	again := f.logged == what
	f.logged = what
	f.mu.Unlock()
	if !again {
		f.log.Log(context.Background(), level, text, attrs...)
	}
}
