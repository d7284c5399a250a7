package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"ringside/membership"
	"ringside/shard/catalog"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Without a catalog, several sidecars may each create a topology of the same epoch at the same time. Each one starts a
// lineage of its own, and gossip lets only one lineage survive. The changes of the others are discarded with them,
// except for what they did to cache servers. This file decides when the survivor is known.

const (
	// censusTimeout bounds asking the cache servers which sidecars probe them.
	censusTimeout = 500 * time.Millisecond
	// stableTimeout bounds how long a change waits for the sidecars to agree on the topology that it is based on.
	stableTimeout = 5 * time.Second
	// propagationTimeout bounds how long sidecars that lack a change delay its finish and, without a catalog, the
	// migration of its plain keys.
	propagationTimeout = 30 * time.Second
)

// Agreement answers what the live sidecars agree on. Set the exported fields before use. Safe for concurrent use.
type Agreement struct {
	Topology *topology.Holder
	Inbox    *feed.Inbox
	// HasCatalog says that the cluster has a catalog, HasSeeds that gossip.join names other sidecars.
	HasCatalog, HasSeeds bool
	// Members lists the sidecars that gossip knows, this one included.
	Members func() []membership.Member
	// Agreed reports whether all live sidecars have the same topology.
	Agreed func() bool
	// Watching lists the sidecars that probe a cache server, as that server sees them.
	Watching func(ctx context.Context, server string) ([]string, error)
	Log      *slog.Logger

	disagreement disagreement
}

// stable reports whether the current topology is known to survive, or the wait for that has timed out. Without a
// catalog, a rival of the same or a later epoch may be on its way, and would discard any change based on this one.
func (a *Agreement) stable(ctx context.Context, now time.Time) bool {
	return a.settled(ctx, now, stableTimeout)
}

// Final is like stable, with a longer timeout, for steps that are not undone when their topology is discarded: moving
// plain keys off a server. Waiting longer costs only time.
func (a *Agreement) Final(ctx context.Context) bool {
	return a.settled(ctx, time.Now(), propagationTimeout)
}

// settled reports whether the sidecars agree on the current topology, or have disagreed for at least timeout.
func (a *Agreement) settled(ctx context.Context, now time.Time, timeout time.Duration) bool {
	if a.HasCatalog {
		return true
	}
	isolated, agreed := a.isolated(ctx, now), a.Agreed()
	disagreed := a.disagreement.observe(now, isolated || agreed)
	return isSettled(isolated, agreed, min(disagreed, now.Sub(a.Inbox.Published())), timeout)
}

// isSettled is the decision behind settled. disagreed is how long the sidecars have had different topologies.
func isSettled(isolated, agreed bool, disagreed, timeout time.Duration) bool {
	return !isolated && (agreed || disagreed >= timeout)
}

// Unanimous reports whether all sidecars have the same topology. It is false for a sidecar that has just started and
// has not yet found the peers that may exist, since it has nothing to compare with.
func (a *Agreement) Unanimous() bool { return a.unanimousAt(time.Now()) }

func (a *Agreement) unanimousAt(now time.Time) bool {
	ctx, cancel := context.WithTimeout(context.Background(), censusTimeout)
	defer cancel()
	return a.Agreed() && (a.HasCatalog || !a.isolated(ctx, now))
}

// isolated reports whether this sidecar has only just started and may have peers that gossip has not found yet. Its
// saved topology may then be out of date. It is known to be alone once the cache servers see no other sidecar either.
func (a *Agreement) isolated(ctx context.Context, now time.Time) bool {
	livePeer := func(m membership.Member) bool { return m.State == membership.Alive && !m.Self }
	if !a.HasSeeds || now.Sub(a.Inbox.Started()) >= deadVoterTTL || slices.ContainsFunc(a.Members(), livePeer) {
		return false
	}
	sidecars, answered := a.census(ctx, a.Topology.Current(), anyServer)
	return len(answered) == 0 || sidecars > 1
}

// CheckFork refuses a change that would begin or extend a lineage beside that of the other sidecars. Markers compare
// epochs only, so such a lineage could use a server that has handed its keys over:
//
//  1. Sidecar A is cut off from gossip at epoch 5.
//  2. The others drain server S in epoch 6, whose marker then shuts A out.
//  3. A commits a change of its own as epoch 6, passes the marker, and finds its keys missing on S.
func (a *Agreement) CheckFork(ctx context.Context, from, next *topology.Topology) error {
	if heard := a.Inbox.Heard(); next.Epoch <= heard {
		if a.Inbox.AwaitOther(ctx, from, feed.Timeout); a.Topology.Current() != from {
			return catalog.ErrConflict
		}
		return topology.Refusef("the ring is at epoch %d, and this sidecar still at %d: ask another one, or fix its gossip",
			heard, from.Epoch)
	}
	live := len(a.Tally(time.Now()).live)
	if sidecars, _ := a.census(ctx, from, anyServer); 2*live <= sidecars {
		return topology.Refusef("gossip reaches only %d of the %d sidecars that the cache servers see: "+
			"ask another one, or fix its gossip", live, sidecars)
	}
	return nil
}

// Tally counts the current votes. A sidecar that has seeds and has only just started is no majority by itself, since it
// may not have found its peers yet.
func (a *Agreement) Tally(now time.Time) Tally {
	minVoters := 1
	if a.HasSeeds && now.Sub(a.Inbox.Started()) < deadVoterTTL {
		minVoters = 2
	}
	return countVotes(a.Members(), now, minVoters)
}

// census asks the cache servers that match ask which sidecars probe them. It returns the number of distinct sidecars,
// and the servers that answered.
func (a *Agreement) census(
	ctx context.Context, t *topology.Topology, ask func(c *topology.Cache) bool,
) (sidecars int, answered []string) {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	var mu sync.Mutex // guards distinct and answered
	distinct := map[string]bool{}
	var wg sync.WaitGroup
	for i := range t.Caches {
		name := t.Caches[i].Name
		if !ask(&t.Caches[i]) {
			continue
		}
		wg.Go(func() {
			watchers, err := a.Watching(ctx, name)
			if err != nil {
				a.Log.Debug("a cache server does not tell who looks after it", "server", name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answered = append(answered, name)
			for _, watcher := range watchers {
				distinct[watcher] = true
			}
		})
	}
	wg.Wait()
	return len(distinct), answered
}

func anyServer(*topology.Cache) bool { return true }

// disagreement measures how long the sidecars have had different topologies. Safe for concurrent use.
type disagreement struct {
	mu    sync.Mutex
	since time.Time // zero if they agreed at the last observation
}

// observe records whether the sidecars agree now, and returns how long they have disagreed.
func (d *disagreement) observe(now time.Time, agreed bool) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case agreed:
		d.since = time.Time{}
		return 0
	case d.since.IsZero():
		d.since = now
	}
	return now.Sub(d.since)
}
