package schemas

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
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
	// confirmEvery is how often the other shards' copies are confirmed. For so long after a change it is every round,
	// since a migration or ringside itself may be about to change those shards too.
	confirmEvery = 10 * time.Second
	// A sidecar that has routed no statement for idleAfter reads no catalogs, unless it is one of the first
	// wait.Pollers.
	idleAfter = 10 * time.Second
)

// Board is where the home shard's description is published. origin.HomeCatalog is one.
type Board interface {
	Published(shard string) (stamp string, ok bool)
	Publish(ctx context.Context, shard, stamp string, described []byte) error
	Confirm(ctx context.Context, shard, stamp string) error
	Copy(ctx context.Context, shard string) (described []byte, err error)
}

// Follower keeps a Source up to date.
type Follower struct {
	Source *Source
	// Rank is this sidecar's position among those with the SQL port, from 0.
	Rank func() int
	Log  *slog.Logger

	lookedAt time.Time
	rest     time.Duration // after that, for the first sidecar
	failing  bool
	defers   uint64    // Source.defers at the last tick
	followed string    // the polled or published stamp for which the catalogs were last read
	usedAt   time.Time // when a statement has last asked for the schema

	copiers  sync.WaitGroup
	copiedIn atomic.Pointer[string] // the last stateOf in which all shards were brought up to date

	copying   sync.Mutex // held by the goroutine that writes the copies; guards the following
	copied    string     // the stamp that it last had
	epoch     uint64
	changedAt time.Time // of either
	confirmed time.Time
}

// Run works until ctx ends. While the home shard cannot be read, the last schema stays.
func (f *Follower) Run(ctx context.Context) {
	defer f.copiers.Wait()
	f.usedAt = time.Now()
	for ok := true; ok; ok = wait.Rest(ctx, watchTick) == nil {
		if f.Source.used.Swap(false) {
			f.usedAt = time.Now()
		}
		if t := f.Source.topologies.Current(); t != nil && len(t.Shards) > 0 {
			f.tick(ctx, t)
		}
	}
}

func (f *Follower) tick(ctx context.Context, t *topology.Topology) {
	var published string
	var shared bool
	if needsCatalog(t) && f.Source.board != nil {
		published, shared = f.Source.board.Published(t.Home())
	}
	polled := f.Source.watcher.Polled(t.Home())
	told := !polled.Due(time.Now())
	stamp := published
	if told {
		stamp = polled.Whole
	}
	last := f.Source.loaded.Load()
	outdated := last == nil || told && polled.Refutes(last.snapshot) ||
		!told && shared && published != last.snapshot.PublishedStamp()
	if told && f.isIdle() {
		if outdated && last != nil {
			f.Source.putAside()
		}
		return
	}

	state := f.stateOf(t)
	settled := told && !outdated && f.Source.holds(t) && (!shared || f.isCopied(state))
	since := time.Since(f.lookedAt.Add(-watchTick / 2))
	due := f.migrationPaused() || !settled && since >= minInterval && since >= f.pause(t, shared)
	isNews := outdated && stamp != f.followed && needsCatalog(t) && (!told || since >= f.rest)
	if !due && !isNews {
		return
	}
	f.followed = stamp
	if f.look(ctx) && due && shared {
		f.publish(ctx, t, published, state)
	}
}

func (f *Follower) isIdle() bool {
	return time.Since(f.usedAt) >= idleAfter && f.Rank() >= wait.Pollers
}

// stateOf returns a text that changes with all that can outdate the published stamp or a copy.
func (f *Follower) stateOf(t *topology.Topology) string {
	if f.Source.board == nil || !needsCatalog(t) {
		return ""
	}
	var state []string
	for _, sh := range t.Shards {
		published, _ := f.Source.board.Published(sh.Name)
		state = append(state, sh.Name, published, f.Source.watcher.Polled(sh.Name).Whole)
	}
	return strings.Join(state, " ")
}

// isCopied reports whether this sidecar has nothing to publish in a state.
func (f *Follower) isCopied(state string) bool {
	done := f.copiedIn.Load()
	return done != nil && *done == state || f.Rank() >= wait.Pollers
}

// publish gives all shards what has just been found current. state is that of stateOf before then.
func (f *Follower) publish(ctx context.Context, t *topology.Topology, published, state string) {
	l := f.Source.loaded.Load()
	if l == nil {
		return
	}
	done := true
	if l.snapshot.PublishedStamp() != published {
		done = f.succeeded(t.Home(), f.Source.board.Publish(ctx, t.Home(), l.snapshot.PublishedStamp(), nil))
	}
	if !f.copying.TryLock() { // a shard that is slow must not delay the next look
		return
	}
	f.copiers.Go(func() {
		defer f.copying.Unlock()
		if f.keepCopies(ctx, t, l) && done {
			f.copiedIn.Store(&state)
		}
	})
}

// migrationPaused reports whether the schema is deferred, and no DDL has come since the last tick.
func (f *Follower) migrationPaused() bool {
	before := f.defers
	f.defers = f.Source.defers.Load()
	return f.Source.isDeferred() && f.defers == before && !f.failing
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

// keepCopies gives the other shards a description that has just been found current. It reports whether each has
// it now, and has it confirmed.
func (f *Follower) keepCopies(ctx context.Context, t *topology.Topology, l *loaded) bool {
	board, now := f.Source.board, time.Now()
	if l.snapshot.PublishedStamp() != f.copied || t.Epoch != f.epoch {
		f.copied, f.epoch, f.changedAt = l.snapshot.PublishedStamp(), t.Epoch, now
	}
	confirm := now.Sub(f.changedAt) < confirmEvery || now.Sub(f.confirmed) >= confirmEvery
	if confirm {
		f.confirmed = now
	}
	described := sync.OnceValue(func() []byte {
		encoded, _ := json.Marshal(l.snapshot.Snapshot) // it was decoded from JSON
		return encoded
	})
	var shards sync.WaitGroup
	var failed atomic.Bool
	write := func(shard string, do func() error) {
		shards.Go(func() {
			if !f.succeeded(shard, do()) {
				failed.Store(true)
			}
		})
	}
	for _, sh := range t.Shards {
		switch stamp, ok := board.Published(sh.Name); {
		case !ok || sh.Name == t.Home():
		case stamp != l.snapshot.PublishedStamp():
			write(sh.Name, func() error { return board.Publish(ctx, sh.Name, l.snapshot.PublishedStamp(), described()) })
		case confirm:
			write(sh.Name, func() error { return board.Confirm(ctx, sh.Name, l.snapshot.PublishedStamp()) })
		}
	}
	shards.Wait()
	return confirm && !failed.Load()
}

// succeeded logs a failure to publish. The next round tries again, and the polls report a shard that is down.
func (f *Follower) succeeded(shard string, err error) bool {
	if err != nil {
		f.Log.Debug("publishing the home shard's catalogs", "shard", shard, "error", err)
	}
	return err == nil
}
