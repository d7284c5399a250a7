package schemas

import (
	"context"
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

// Watcher keeps a Source up to date.
type Watcher struct {
	Source *Source
	// Rank is this sidecar's position among those with the SQL port, from 0.
	Rank func() int
	Log  *slog.Logger

	lookedAt time.Time
	rest     time.Duration // after that, for the first sidecar
	failing  bool
	followed string // the published stamp for which the catalogs were last read

	copying   sync.Mutex // held by the goroutine that writes the copies; guards the following
	copied    string     // the stamp that it last had
	epoch     uint64
	changedAt time.Time // of either
	confirmed time.Time
}

// Run works until ctx ends. While the home shard cannot be read, the last schema stays.
func (w *Watcher) Run(ctx context.Context) {
	var copiers sync.WaitGroup
	defer copiers.Wait()
	for ok := true; ok; ok = wait.Rest(ctx, watchTick) == nil {
		t := w.Source.topologies.Current()
		var published string
		var shared bool
		if t != nil && needsCatalog(t) && w.Source.board != nil {
			published, shared = w.Source.board.Published(t.Home())
		}
		since := time.Since(w.lookedAt.Add(-watchTick / 2))
		due := since >= minInterval && since >= w.pause(t, shared)
		if l := w.Source.loaded.Load(); !due && (published == w.followed || l != nil && published == l.stamp) {
			continue
		}
		if w.followed = published; !w.look(ctx) || !due || !shared {
			continue
		}
		l := w.Source.loaded.Load()
		if l == nil {
			continue
		}
		if l.stamp != published {
			w.note(t.Home(), w.Source.board.Publish(ctx, t.Home(), l.stamp, nil))
		}
		if w.copying.TryLock() { // a shard that is slow must not delay the next look
			copiers.Go(func() {
				defer w.copying.Unlock()
				w.keepCopies(ctx, t, l)
			})
		}
	}
}

// pause returns the time between two looks at the catalogs. shared says that the stamp can be published.
func (w *Watcher) pause(t *topology.Topology, shared bool) time.Duration {
	l := w.Source.loaded.Load()
	switch {
	case w.failing:
		return minInterval
	case l != nil && !needsCatalog(t):
		return maxInterval
	case !shared || l == nil || l.incomplete:
		return w.rest
	}
	pause := w.rest
	for rank := w.Rank(); rank > 0 && pause < rarely; rank-- {
		pause *= rankFactor
	}
	return min(pause, rarely)
}

// look reports whether the home shard's catalogs could be read.
func (w *Watcher) look(ctx context.Context) bool {
	start := time.Now()
	err := w.Source.Reload(ctx)
	w.lookedAt = time.Now()
	l := w.Source.loaded.Load()
	switch {
	case err == nil:
		w.rest = min(max(restFactor*w.lookedAt.Sub(start), minInterval), maxInterval)
	case !w.failing && l != nil && ctx.Err() == nil: // at the start, the shard may not be installed yet
		w.Log.Warn("the SQL port cannot notice migrations for now", "error", err)
	}
	w.failing = err != nil || l != nil && l.copied
	return !w.failing
}

// keepCopies gives the other shards a description that has just been found current.
func (w *Watcher) keepCopies(ctx context.Context, t *topology.Topology, l *loaded) {
	board, now := w.Source.board, time.Now()
	if l.stamp != w.copied || t.Epoch != w.epoch {
		w.copied, w.epoch, w.changedAt = l.stamp, t.Epoch, now
	}
	confirm := now.Sub(w.changedAt) < confirmEvery || now.Sub(w.confirmed) >= confirmEvery
	if confirm {
		w.confirmed = now
	}
	var shards sync.WaitGroup
	defer shards.Wait()
	for _, sh := range t.Shards {
		switch stamp, ok := board.Published(sh.Name); {
		case !ok || sh.Name == t.Home():
		case stamp != l.stamp:
			shards.Go(func() { w.note(sh.Name, board.Publish(ctx, sh.Name, l.stamp, l.described)) })
		case confirm:
			shards.Go(func() { w.note(sh.Name, board.Confirm(ctx, sh.Name, l.stamp)) })
		}
	}
}

// note logs a failure to publish. The next round tries again, and the polls report a shard that is down.
func (w *Watcher) note(shard string, err error) {
	if err != nil {
		w.Log.Debug("publishing the home shard's catalogs", "shard", shard, "error", err)
	}
}
