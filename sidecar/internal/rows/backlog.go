package rows

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"ringside/internal/unfollowed"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// The pause between two looks at the WAL readers grows from the first to the last.
const firstBacklogLook, lastBacklogLook = 10 * time.Millisecond, 200 * time.Millisecond

// Backlog withholds a shard's cached rows until the WAL that was written before this sidecar's start has been read. It
// implements rowroute.Backlog. Without it:
//
//  1. A row is cached, and all sidecars stop.
//  2. Another program changes the row. The slot keeps the change for as long as no sidecar runs.
//  3. A sidecar starts, and serves the old copy until its WAL reader reaches the change.
//
// It also withholds a keyspace whose changes the WAL reader skips, until one that knows it has flushed it. Without
// that:
//
//  1. A rolling release adds a keyspace. A new sidecar reads the WAL, and rows are cached for their whole ttl.
//  2. It stops, and a sidecar of the former release takes over.
//  3. A row changes, directly or through that sidecar. Nobody deletes its copy until the release has ended.
//
// It goes by what the polls report of the reader, and asks the shards nothing. Set the exported fields before Begin.
type Backlog struct {
	Follower *Follower
	// IsLive reports whether another sidecar of that name is alive.
	IsLive func(sidecar string) bool

	began  time.Time
	unread atomic.Pointer[[]unreadShard] // nil if there are none
}

type unreadShard struct {
	name         string
	confirmation *shard.Confirmation
	keyspace     string // empty: all, for the WAL from before the start
}

// Unread implements rowroute.Backlog.
func (b *Backlog) Unread(c *shard.Confirmation, ks *keyspace.Keyspace) bool {
	unread := b.unread.Load()
	return unread != nil && slices.ContainsFunc(*unread, func(s unreadShard) bool {
		return s.confirmation == c && (s.keyspace == "" || ks == nil || s.keyspace == ks.Name)
	})
}

// Starting reports whether the WAL from before the start is still unread for the shard of c.
func (b *Backlog) Starting(c *shard.Confirmation) bool {
	unread := b.unread.Load()
	return unread != nil && slices.ContainsFunc(*unread, func(s unreadShard) bool {
		return s.confirmation == c && s.keyspace == ""
	})
}

// Begin withholds the rows of t's shards. Call it once, before Run and before any client is served.
func (b *Backlog) Begin(t *topology.Topology) {
	f := b.Follower
	if f.off || len(f.keyspaces.Keyspaces()) == 0 {
		return
	}
	unread := make([]unreadShard, len(t.Shards))
	for i, sh := range t.Shards {
		unread[i] = unreadShard{name: sh.Name, confirmation: f.backend.Fleet.Confirmation(sh.Name)}
	}
	b.began = time.Now()
	b.unread.Store(&unread)
}

// Run works until ctx ends.
func (b *Backlog) Run(ctx context.Context) error {
	for pause := firstBacklogLook; !b.Follower.off; pause = min(pause+firstBacklogLook/2, lastBacklogLook) {
		if wait.Rest(ctx, pause) != nil {
			break
		}
		b.look()
	}
	return nil
}

func (b *Backlog) look() {
	running := time.Since(b.began) // taken before the states, so that it errs on the short side
	states, t := b.Follower.followers.State(), b.Follower.backend.current()
	var unread []unreadShard
	if before := b.unread.Load(); before != nil {
		unread = slices.Clone(*before)
	}
	unread = slices.DeleteFunc(unread, func(s unreadShard) bool {
		i := slices.IndexFunc(states, func(state cdc.State) bool { return state.Shard == s.name })
		switch {
		case i < 0:
			return t.ShardIndex(s.name) < 0
		case s.keyspace != "":
			return !states[i].Degraded || states[i].Role == cdc.Off
		}
		return caughtUp(states[i], running, b.IsLive(states[i].Follower))
	})
	for _, state := range states {
		for name, why := range state.Left {
			s := unreadShard{state.Shard, b.Follower.backend.Fleet.Confirmation(state.Shard), name}
			if why == unfollowed.UnknownToReader && !slices.Contains(unread, s) {
				unread = append(unread, s)
			}
		}
	}
	if len(unread) == 0 {
		b.unread.Store(nil)
		return
	}
	b.unread.Store(&unread)
}

// caughtUp reports whether a sidecar that has been running for so long may use the cached rows of a shard in state s.
// peerReads says that the shard's WAL reader is another sidecar, which is alive. Pure.
func caughtUp(s cdc.State, running time.Duration, peerReads bool) bool {
	heard := s.Role == cdc.StandBy || s.Role == cdc.Active
	switch {
	case s.Role == cdc.Off:
		return true // the ttl is the bound
	case !s.Known:
		return heard && s.Slot == "" && s.SlotLostAgo == 0 // it was never followed, so no change waits
	case s.Lag <= running:
		return true
	}
	return peerReads && !s.Degraded // there was no time without sidecars, and the usual bound holds
}
