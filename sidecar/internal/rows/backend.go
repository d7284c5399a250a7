package rows

import (
	"time"

	"ringside/cache"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// Backend is the two fleets, and what tells where a row is on them. Its methods are safe for concurrent use.
type Backend struct {
	Rule      *rowroute.Rule
	Cache     *cache.Cache
	Fleet     *origin.Fleet
	Inbox     *feed.Inbox
	History   *feed.History
	Keyspaces *keyspace.Set
	// Unplaced, if set, says why a topology does not tell yet which shards have the rows of a keyspace.
	Unplaced func(*topology.Topology, *keyspace.Keyspace) error

	written rowroute.Entries
}

func (b *Backend) current() *topology.Topology { return b.Rule.Topologies.Current() }

// refusal says why the rows of ks cannot be looked for by t.
func (b *Backend) refusal(t *topology.Topology, ks *keyspace.Keyspace) error {
	if err := t.Misplaces(ks); err != nil || b.Unplaced == nil {
		return err
	}
	return b.Unplaced(t, ks)
}

// location is where one row and its copies are, by the last view heard from its shard.
type location struct {
	source
	copies topology.Copies // zero without By
	carry  cache.Carry     // where a reader may copy the entry from instead of loading the row
}

// source is the part of a location that a load needs.
type source struct {
	rowroute.Place
	current *topology.Topology // the topology that named the shard
	shard   string
	ref     cache.Ref // the entry to read; it has no server while the cache must not be used
}

// lost reports whether the current topology has taken out or replaced a server process of the shard's topology. A write
// of a copy there waits for the shard's next view, without the shard's lock. Its poison would fail anyway:
//
//  1. The server stops answering, and a topology takes it out. The reconciler needs the lock to advance the view.
//  2. Writers by the old view hold the lock until their poison times out, and try again at each signal of a change.
//  3. The reconciler finds no moment without writers, and the writers use up their deadlines waiting for it.
func (loc *source) lost(was *topology.Cache) bool {
	i := loc.current.CacheIndex(was.Name)
	if i < 0 {
		return false
	}
	is := &loc.current.Caches[i]
	return is.RunID != "" && is.RunID != was.RunID || is.State == topology.Down && was.State != topology.Down
}

// locate finds a row on its shard by the map, or on the shard named to if that is not empty, and sets k.Home. The error
// is shard.ErrNotOwner or a *shard.BadRowError.
func (b *Backend) locate(k *keyspace.Key, to string) (location, error) {
	index := rowroute.Index{Topology: b.current()}
	t, i := index.Topology, index.Shard(k)
	if err := b.refusal(t, k.Keyspace); err != nil {
		return location{}, &shard.BadRowError{Reason: err.Error()}
	}
	// While a home table is being distributed, its guard names owners that do not have the rows yet.
	if k.Home = t.OnHome(k.Keyspace); to != "" && !k.Home {
		i = ring.None // unless this topology has that shard
		if at := t.ShardIndex(to); at >= 0 {
			i = uint16(at)
		}
	}
	if i == ring.None {
		return location{}, shard.ErrNotOwner
	}
	loc := location{source: source{shard: t.Shards[i].Name, current: t}}
	confirmation := b.Fleet.Confirmation(loc.shard)
	servable := b.Rule.Locate(index, confirmation, k, time.Now(), &loc.Place)
	if loc.By != nil {
		loc.copies = loc.By.RowCopies(loc.View, topology.RowOf(k))
	}
	if !servable {
		loc.ref = rowroute.Uncached(t, k)
		return loc, nil
	}
	loc.ref = rowroute.Ref(loc.By, loc.Copy, k)
	if !loc.copies.Carry.IsNone() && loc.Standing == shard.Current {
		if view, asked := confirmation.View(); view.Same(loc.View) {
			loc.carry = cache.Carry{
				Ref: rowroute.Ref(loc.By, loc.copies.Carry, k), Shard: loc.shard,
				Epoch: view.Epoch, Until: asked.Add(b.Rule.ViewTTL),
			}
		}
	}
	return loc, nil
}
