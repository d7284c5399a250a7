package sidecar

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/membership"
	"ringside/shard/catalog"
	"ringside/sidecar/topology"
)

// Where there is no catalog, topologies of one epoch may be made by several sidecars at the same time, and what comes of each of them until all have the same is a
// lineage of its own, of which one stays. This file says when it is known which: what is done by the others is undone with them, but for what was done to cache servers.

// overtakeAfter is how long a later topology is waited for that cache servers know of and no sidecar that lives has.
const overtakeAfter = 5 * time.Second

// discord measures for how long the sidecars have not all had the same topology. Safe for concurrent use.
type discord struct {
	mu    sync.Mutex
	since time.Time // zero: they had at the last look
}

func (d *discord) look(now time.Time, agreed bool) time.Duration {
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
func (l *lifecycle) calm(ctx context.Context, now time.Time) bool {
	return l.counts(ctx, now, calmWithin)
}

// firm is calm for what is not undone with the topology by which it was done: plain keys are taken from where they are. Who waits for it loses only time.
func (l *lifecycle) firm(ctx context.Context) bool { return l.counts(ctx, time.Now(), hearWithin) }

func (l *lifecycle) counts(ctx context.Context, now time.Time, patience time.Duration) bool {
	if l.feed.catalog != nil {
		return true
	}
	lonely, agreed := l.lonely(ctx, now), l.agreed()
	apart := l.discord.look(now, lonely || agreed)
	return decided(lonely, agreed, min(apart, now.Sub(l.feed.since())), patience)
}

// decided is what that rests on: apart is for how long the sidecars have not agreed, patience for how long they are given.
func decided(lonely, agreed bool, apart, patience time.Duration) bool {
	return !lonely && (agreed || apart >= patience)
}

// unanimous reports whether all sidecars have the same topology: a sidecar that has just started and has found none of those that it knows of has asked nobody.
func (l *lifecycle) unanimous() bool {
	ctx, cancel := context.WithTimeout(context.Background(), censusWithin)
	defer cancel()
	return l.agreed() && (l.feed.catalog != nil || !l.lonely(ctx, time.Now()))
}

// lonely reports whether there may be sidecars of which gossip has not told this one yet, since it has only just started: the topology that it has kept may be an old one.
// It is alone if the cache servers know of nobody else either.
func (l *lifecycle) lonely(ctx context.Context, now time.Time) bool {
	if !l.seeds || now.Sub(l.began) >= missedFor || slices.ContainsFunc(l.members(), func(m membership.Member) bool { return m.State == membership.Alive && !m.Self }) {
		return false
	}
	sidecars, asked := l.census(ctx, l.topology.Current(), anyServer)
	return len(asked) == 0 || sidecars > 1
}

// forks refuses a change that would begin or extend a lineage beside that of the other sidecars. Markers compare epochs
// only, so such a lineage could use a server that has handed its keys over:
//
//  1. Sidecar A is cut off from gossip at epoch 5.
//  2. The others drain server S in epoch 6, whose marker then shuts A out.
//  3. A commits a change of its own as epoch 6, passes the marker, and finds its keys missing on S.
func (l *lifecycle) forks(ctx context.Context, from, next *topology.Topology) error {
	if heard := l.feed.heard(); next.Epoch <= heard {
		if l.feed.awaitMap(ctx, from, feedTimeout); l.topology.Current() != from {
			return catalog.ErrConflict
		}
		return refusef("the ring is at epoch %d, and this sidecar still at %d: ask another one, or mend its gossip",
			heard, from.Epoch)
	}
	live := len(l.ballot(time.Now()).live)
	if sidecars, _ := l.census(ctx, from, anyServer); 2*live <= sidecars {
		return refusef("gossip reaches only %d of the %d sidecars that the cache servers see: "+
			"ask another one, or mend its gossip", live, sidecars)
	}
	return nil
}

// markersOf returns the markers that the probes have seen. One that cannot be read has no epoch.
func markersOf(t *topology.Topology, seen map[string]diagnosis) []topology.Marker {
	markers := make([]topology.Marker, len(t.Caches))
	for i, c := range t.Caches {
		markers[i], _ = topology.ParseMarker(seen[c.Name].marker)
	}
	return markers
}

// awaitsRing reports whether t is undecided because the servers of its scope are used by another ring than its own.
func awaitsRing(t *topology.Topology, seen map[string]diagnosis, scope string) bool {
	return t.Undecided() && slices.ContainsFunc(markersOf(t, seen), func(m topology.Marker) bool {
		return m.Scope == scope && m.OtherRing(t.Caches)
	})
}

func anyServer(*topology.Cache) bool { return true }

// overtake makes a topology that is later than all that cache servers have heard of, if no sidecar has that one: whoever made it has died before he told anybody, or all have lost what they
// had kept. Else nobody could use those servers for plain keys ever again. It reports whether it has.
func (l *lifecycle) overtake(ctx context.Context, t *topology.Topology, b *ballot, p *pending) bool {
	heard := l.feed.heard()
	if l.feed.catalog != nil || heard <= t.Epoch || !l.agreed() {
		return false
	}
	waited := p.of("overtake", nil) - overtakeAfter
	if waited < 0 || !turn(b.rank(l.name), waited, commitApart) || p.now.Sub(l.counted) < overtakeAfter {
		return false
	}
	l.counted = p.now
	// Somebody whom gossip does not reach may have it.
	if sidecars, asked := l.census(ctx, t, anyServer); len(asked) == 0 || sidecars > len(b.live) {
		l.log.Warn("cache servers know of a later topology, which a sidecar may have that gossip does not reach: it is waited for",
			"epoch", t.Epoch, "theirs", heard, "sidecars", sidecars, "known", len(b.live), "asked", asked)
		return false
	}
	lost := topology.Latest(markersOf(t, l.prober.seen()), t.ID())
	if lost.Epoch = heard; lost.OtherRing(t.Caches) {
		l.log.Warn(ringLost)
	}
	return l.commit(ctx, p, t, "overtake", nil, func() (*topology.Topology, error) { return topology.Succeed(t, lost) })
}
