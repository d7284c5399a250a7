package schemas

import (
	"context"
	"log/slog"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// The polls of the home shard tell when its catalogs have changed. Where they do not, and for the sidecars of released
// builds, one sidecar looks for all. It publishes the stamp on the home shard, where the others see it with their
// polls. Gossip only says which sidecar that is: each one looks rankFactor times less often than the one before it, and
// so takes over soon from one that has died.
const (
	// The first sidecar looks every minInterval, and less often where the catalogs are so large that looking would keep
	// a session busy for more than one part in restFactor. Where no name decides a route, each looks every maxInterval.
	minInterval = time.Second
	maxInterval = 10 * time.Second
	restFactor  = 20
	rankFactor  = 3
	rarely      = time.Minute

	watchTick = minInterval / 5
	// A sidecar that has routed no statement for idleAfter reads no catalogs, unless it is one of the first
	// wait.Pollers.
	idleAfter = 10 * time.Second
)

// Follower keeps a Source up to date.
type Follower struct {
	Source *Source
	// Rank is this sidecar's position among those with the SQL port, from 0.
	Rank func() int
	Log  *slog.Logger

	lookedAt time.Time
	rest     time.Duration // after that, for the first sidecar
	failing  bool
	defers   uint64    // the calls of Source.Defer by the last tick
	followed string    // the polled or published stamp for which the catalogs were last read
	usedAt   time.Time // when a statement has last asked for the schema
}

// Run works until ctx ends. While the home shard cannot be read, the last schema stays.
func (f *Follower) Run(ctx context.Context) {
	p := &publisher{board: f.Source.board, watcher: f.Source.watcher, log: f.Log}
	defer p.copiers.Wait()
	f.usedAt = time.Now()
	for ok := true; ok; ok = wait.Rest(ctx, watchTick) == nil {
		if f.Source.used.Swap(false) {
			f.usedAt = time.Now()
		}
		if t := f.Source.topologies.Current(); t != nil && len(t.Shards) > 0 {
			f.tick(ctx, t, p)
		}
	}
}

func (f *Follower) tick(ctx context.Context, t *topology.Topology, p *publisher) {
	n := f.newsOf(t)
	if n.polled && f.isIdle() {
		if n.outdated && f.Source.loaded.Load() != nil {
			f.Source.putAside()
		}
		return
	}
	state := p.stateOf(t)
	published := !n.shared || p.isDone(state) || f.Rank() >= wait.Pollers
	settled := n.polled && !n.outdated && f.Source.holds(t) && published
	since := time.Since(f.lookedAt.Add(-watchTick / 2))
	due := f.migrationPaused() && since >= f.rest || !settled && since >= minInterval && since >= f.pause(t, n.shared)
	rested := !n.polled || since >= f.rest // a published stamp changes no more often than that
	urgent := n.outdated && n.stamp != f.followed && needsCatalog(t) && rested
	if !due && !urgent {
		return
	}
	f.followed = n.stamp
	if !f.look(ctx) || !due || !n.shared {
		return
	}
	if l := f.Source.loaded.Load(); l != nil {
		p.publish(ctx, t, l.snapshot, state)
	}
}

// news is what the last poll has told of the home shard's catalogs.
type news struct {
	stamp    string
	polled   bool // the poll has found that stamp itself; otherwise it is the published one
	shared   bool // a stamp can be published
	outdated bool // the schema is not of that stamp, or there is none
}

func (f *Follower) newsOf(t *topology.Topology) (n news) {
	if needsCatalog(t) && f.Source.board != nil {
		n.stamp, n.shared = f.Source.board.Published(t.Home())
	}
	last, polled := f.Source.loaded.Load(), f.Source.watcher.Polled(t.Home())
	if polled.Due(time.Now()) {
		n.outdated = last == nil || n.shared && n.stamp != last.snapshot.PublishedStamp()
		return n
	}
	n.stamp, n.polled = polled.Whole, true
	n.outdated = last == nil || polled.Refutes(last.snapshot)
	return n
}

func (f *Follower) isIdle() bool {
	return time.Since(f.usedAt) >= idleAfter && f.Rank() >= wait.Pollers
}

// migrationPaused reports whether the schema lags, and no DDL has come since the last tick.
func (f *Follower) migrationPaused() bool {
	before := f.defers
	f.defers = f.Source.deferred.count.Load()
	return f.Source.lags() && f.defers == before && !f.failing
}

// pause returns the time between two looks at the catalogs. shared says that the stamp can be published.
func (f *Follower) pause(t *topology.Topology, shared bool) time.Duration {
	l := f.Source.loaded.Load()
	switch {
	case f.failing:
		return minInterval
	case l != nil && !needsCatalog(t):
		return maxInterval
	case !shared || l == nil || l.snapshot.Incomplete:
		return f.rest
	}
	return wait.Turns{First: f.rest, Factor: rankFactor, Limit: rarely}.Delay(f.Rank())
}

// look reports whether the home shard's catalogs could be read.
func (f *Follower) look(ctx context.Context) bool {
	start := time.Now()
	err := f.Source.Reload(ctx)
	f.lookedAt = time.Now()
	l := f.Source.loaded.Load()
	switch {
	case err == nil:
		f.rest = min(max(restFactor*f.lookedAt.Sub(start), minInterval), maxInterval)
	case !f.failing && l != nil && ctx.Err() == nil: // at the start, the shard may not be installed yet
		f.Log.Warn("the SQL port cannot notice migrations for now", "error", err)
	}
	f.failing = err != nil || l != nil && l.copied
	return !f.failing
}
