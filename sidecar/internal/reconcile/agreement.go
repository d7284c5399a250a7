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

// Where there is no catalog, topologies of one epoch may be made by several sidecars at the same time, and what comes of each of them until all have the same is a
// lineage of its own, of which one stays. This file says when it is known which: what is done by the others is undone with them, but for what was done to cache servers.

// Agreement answers what the live sidecars agree on. Set the exported fields before use. Safe for concurrent use.
type Agreement struct {
	Topology *topology.Holder
	Inbox    *feed.Inbox
	// HasCatalog says that the cluster has a catalog, HasSeeds that gossip.join names other sidecars.
	HasCatalog, HasSeeds bool
	Members              func() []membership.Member
	// Agreed reports whether all live sidecars have the same topology.
	Agreed func() bool
	// Watching lists the sidecars that probe a cache server, as that server sees them.
	Watching func(ctx context.Context, server string) ([]string, error)
	Log      *slog.Logger

	disagreement disagreement
}

// discord measures for how long the sidecars have not all had the same topology. Safe for concurrent use.
type disagreement struct {
	mu    sync.Mutex
	since time.Time // zero: they had at the last look
}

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

// calm reports whether it is known that the present topology counts, or has been waited for that for long enough. Where there is no catalog another one of its epoch, or a
// later one, may be on its way, and what is decided by one that is displaced is decided in vain.
func (a *Agreement) stable(ctx context.Context, now time.Time) bool {
	return a.counts(ctx, now, stableTimeout)
}

// firm is calm for what is not undone with the topology by which it was done: plain keys are taken from where they are. Who waits for it loses only time.
func (a *Agreement) Final(ctx context.Context) bool {
	return a.counts(ctx, time.Now(), propagationTimeout)
}

func (a *Agreement) counts(ctx context.Context, now time.Time, timeout time.Duration) bool {
	if a.HasCatalog {
		return true
	}
	isolated, agreed := a.isolated(ctx, now), a.Agreed()
	apart := a.disagreement.observe(now, isolated || agreed)
	return decided(isolated, agreed, min(apart, now.Sub(a.Inbox.Published())), timeout)
}

// decided is what that rests on: apart is for how long the sidecars have not agreed, timeout for how long they are given.
func decided(isolated, agreed bool, apart, timeout time.Duration) bool {
	return !isolated && (agreed || apart >= timeout)
}

// unanimous reports whether all sidecars have the same topology: a sidecar that has just started and has found none of those that it knows of has asked nobody.
func (a *Agreement) Unanimous() bool { return a.unanimousAt(time.Now()) }

func (a *Agreement) unanimousAt(now time.Time) bool {
	ctx, cancel := context.WithTimeout(context.Background(), censusTimeout)
	defer cancel()
	return a.Agreed() && (a.HasCatalog || !a.isolated(ctx, now))
}

// isolated reports whether there may be sidecars of which gossip has not told this one yet, since it has only just started: the topology that it has kept may be an old one.
// It is alone if the cache servers know of nobody else either.
func (a *Agreement) isolated(ctx context.Context, now time.Time) bool {
	if !a.HasSeeds || now.Sub(a.Inbox.Started()) >= deadVoterTTL || slices.ContainsFunc(a.Members(), func(m membership.Member) bool { return m.State == membership.Alive && !m.Self }) {
		return false
	}
	sidecars, asked := a.census(ctx, a.Topology.Current(), anyServer)
	return len(asked) == 0 || sidecars > 1
}

// forks refuses a change that would begin or extend a lineage beside that of the other sidecars. Markers compare epochs
// only, so such a lineage could use a server that has handed its keys over:
//
//  1. Sidecar A is cut off from gossip at epoch 5.
//  2. The others drain server S in epoch 6, whose marker then shuts A out.
//  3. A commits a change of its own as epoch 6, passes the marker, and finds its keys missing on S.
func (a *Agreement) CheckFork(ctx context.Context, from, next *topology.Topology) error {
	if heard := a.Inbox.Heard(); next.Epoch <= heard {
		if a.Inbox.AwaitOther(ctx, from, feed.Timeout); a.Topology.Current() != from {
			return catalog.ErrConflict
		}
		return topology.Refusef("the ring is at epoch %d, and this sidecar still at %d: ask another one, or mend its gossip",
			heard, from.Epoch)
	}
	live := len(a.Tally(time.Now()).live)
	if sidecars, _ := a.census(ctx, from, anyServer); 2*live <= sidecars {
		return topology.Refusef("gossip reaches only %d of the %d sidecars that the cache servers see: "+
			"ask another one, or mend its gossip", live, sidecars)
	}
	return nil
}

func anyServer(*topology.Cache) bool { return true }

// ballot counts the votes now. A sidecar that knows of others and has not found them yet is nobody's majority.
func (a *Agreement) Tally(now time.Time) Tally {
	least := 1
	if a.HasSeeds && now.Sub(a.Inbox.Started()) < deadVoterTTL {
		least = 2
	}
	return countVotes(a.Members(), now, least)
}

// census counts the sidecars that look after some of the servers, by what those say.
func (a *Agreement) census(ctx context.Context, t *topology.Topology, ask func(c *topology.Cache) bool) (sidecars int, asked []string) {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	var mu sync.Mutex // guards seen and asked
	seen := map[string]bool{}
	var wg sync.WaitGroup
	for i := range t.Caches {
		name := t.Caches[i].Name
		if !ask(&t.Caches[i]) {
			continue
		}
		wg.Go(func() {
			who, err := a.Watching(ctx, name)
			if err != nil {
				a.Log.Debug("a cache server does not tell who looks after it", "server", name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			asked = append(asked, name)
			for _, one := range who {
				seen[one] = true
			}
		})
	}
	wg.Wait()
	return len(seen), asked
}
