package schemas

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// Summing up the home shard's catalogs costs it milliseconds, so one sidecar does that for all. It publishes the stamp
// on the home shard, where the others see it with their polls. Gossip only says which sidecar that is: each one looks
// rankFactor times less often than the one before it, and so takes over soon from one that has died.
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
	defers   uint64 // Source.defers at the last tick
	followed string // the published stamp for which the catalogs were last read

	copying   sync.Mutex // held by the goroutine that writes the copies; guards the following
	copied    string     // the stamp that it last had
	epoch     uint64
	changedAt time.Time // of either
	confirmed time.Time
}

// Run works until ctx ends. While the home shard cannot be read, the last schema stays.
func (f *Follower) Run(ctx context.Context) {
	var copiers sync.WaitGroup
	defer copiers.Wait()
	for ok := true; ok; ok = wait.Rest(ctx, watchTick) == nil {
		t := f.Source.topologies.Current()
		var published string
		var shared bool
		if t != nil && needsCatalog(t) && f.Source.board != nil {
			published, shared = f.Source.board.Published(t.Home())
		}
		since := time.Since(f.lookedAt.Add(-watchTick / 2))
		due := f.migrationPaused() || since >= minInterval && since >= f.pause(t, shared)
		last := f.Source.loaded.Load()
		if !due && (published == f.followed || last != nil && published == last.snapshot.PublishedStamp()) {
			continue
		}
		f.followed = published
		if !f.look(ctx) || !due || !shared {
			continue
		}
		l := f.Source.loaded.Load()
		if l == nil {
			continue
		}
		if l.snapshot.PublishedStamp() != published {
			f.note(t.Home(), f.Source.board.Publish(ctx, t.Home(), l.snapshot.PublishedStamp(), nil))
		}
		if f.copying.TryLock() { // a shard that is slow must not delay the next look
			copiers.Go(func() {
				defer f.copying.Unlock()
				f.keepCopies(ctx, t, l)
			})
		}
	}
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

// keepCopies gives the other shards a description that has just been found current.
func (f *Follower) keepCopies(ctx context.Context, t *topology.Topology, l *loaded) {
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
	defer shards.Wait()
	for _, sh := range t.Shards {
		switch stamp, ok := board.Published(sh.Name); {
		case !ok || sh.Name == t.Home():
		case stamp != l.snapshot.PublishedStamp():
			shards.Go(func() { f.note(sh.Name, board.Publish(ctx, sh.Name, l.snapshot.PublishedStamp(), described())) })
		case confirm:
			shards.Go(func() { f.note(sh.Name, board.Confirm(ctx, sh.Name, l.snapshot.PublishedStamp())) })
		}
	}
}

// note logs a failure to publish. The next round tries again, and the polls report a shard that is down.
func (f *Follower) note(shard string, err error) {
	if err != nil {
		f.Log.Debug("publishing the home shard's catalogs", "shard", shard, "error", err)
	}
}
