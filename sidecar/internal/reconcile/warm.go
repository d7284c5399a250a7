package reconcile

import (
	"context"
	"log/slog"
	"time"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/internal/rowroute"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// carrier takes over the entries of a shard's rows from the servers that lose them. It goes through those servers twice. Late in phase
// shard.Preparing, while readers still use the former copies: they hardly notice that the ring changes, since what they ask for afterwards
// is in its new place already. And in phase shard.Active, for what has been filled meanwhile; readers take over themselves what they ask for before
// the carrier comes to it. Then it closes the servers for the change.
// One sidecar does it for one shard and server at a time, by a claim on that server; when it dies, another one begins anew.
type warmer struct {
	shard        string
	confirmation *shard.Confirmation // of the shard
	cache        *cache.Cache
	servers      *cache.Servers
	keyspaces    *keyspace.Set
	viewTTL      time.Duration
	token        string // tells this sidecar's claims from others'
	log          *slog.Logger

	// The following is about the change of view's epoch.
	view    shard.View
	sources []source
}

// loser is a server that loses rows.
type source struct {
	name, runID string
	cursor      uint64
	scanned     bool // all of its entries have been seen to
	copied      int
	done        bool      // by whoever it was; in phase shard.Active: and it has been closed
	failing     time.Time // since when it cannot be used; zero: it can
	warned      bool
}

const (
	// carryBatch is how many rows are taken over at once. Few, because a server does nothing else meanwhile.
	warmBatch = 32
	// carryRest is how long the servers are left alone between two batches, as a multiple of what one has taken; longestRest at most.
	warmRestFactor = 3
	longestRest    = 15 * time.Millisecond
	// carrySlice is how long a keeper does nothing but carry.
	warmSlice = 500 * time.Millisecond
	// carryLimit is after how long in one phase the rest is left: to readers, and at last to be loaded.
	warmLimit = 10 * time.Minute
	claimTTL  = 5 * time.Second
	// failingFor is after how long it is said that a change waits for a server.
	failingFor = 5 * time.Second
)

// isDone reports whether all is known to be done that is to be done in the view's phase: see loser.done.
func (w *warmer) isDone(view shard.View) bool {
	if !w.view.Same(view) {
		return false
	}
	for i := range w.sources {
		if !w.sources[i].done {
			return false
		}
	}
	return true
}

// goOn does a slice of the work. view is one in phase Active, or in phase Preparing for longer than carriesAfter, which has been seen for so long; t is
// that of its epoch. When all has been taken over and phase Active has been held, the servers are closed. more: there is more to do at once.
// A server that cannot be used holds phase Active up, since others may still be able to take old entries over from it: until it is back, or a
// topology does without it.
func (w *warmer) step(ctx context.Context, t *topology.Topology, view shard.View, seen, hold time.Duration) (more bool, err error) {
	if !w.view.Same(view) {
		w.view, w.sources = view, nil
		for _, name := range t.FormerOwners(view.From) {
			w.sources = append(w.sources, source{name: name, runID: t.Caches[t.CacheIndex(name)].RunID})
		}
	}
	for i := range w.sources {
		src := &w.sources[i]
		if src.done {
			continue
		}
		again, e := w.warmFrom(ctx, t, src, seen, hold)
		if e != nil {
			err = e
		}
		w.noteResult(src, e)
		more = more || again
	}
	return more && err == nil || w.isDone(view), err
}

// watch says once that the change waits for a server. In phase Preparing it does not wait for long: readers may do what is left.
func (w *warmer) noteResult(src *source, err error) {
	switch {
	case err == nil:
		src.failing, src.warned = time.Time{}, false
	case src.failing.IsZero():
		src.failing = time.Now()
	case time.Since(src.failing) <= failingFor:
	case w.view.Phase == shard.Preparing:
		src.done = true
	case !src.warned:
		src.warned = true
		w.log.Warn("the change of the ring waits for a cache server that is to hand over rows", "server", src.name, "error", err)
	}
}

// empty goes on with one server.
func (w *warmer) warmFrom(ctx context.Context, t *topology.Topology, src *source, seen, hold time.Duration) (more bool, err error) {
	for end := time.Now().Add(warmSlice); ; {
		if _, ok := w.until(); !ok {
			return false, nil // looked at again when there is a view to act by
		}
		claim, err := w.servers.Claim(ctx, src.name, src.runID, w.shard, w.view.Epoch, w.token, claimTTL, w.view.Phase == shard.Active)
		switch {
		case err != nil:
			return false, err
		case claim == cache.ClaimClosed, claim == cache.ClaimCarried:
			src.done = true
			return false, nil
		case claim == cache.ClaimOthers:
			return false, nil
		}
		failpoint.At(failpoint.Claimed)
		if src.scanned = src.scanned || seen > warmLimit; src.scanned {
			break
		}
		if time.Now().After(end) {
			return true, nil
		}
		if err := w.scan(ctx, t, src); err != nil {
			return false, err
		}
	}
	if w.view.Phase == shard.Preparing {
		return false, w.finishFirstPass(ctx, src)
	}
	if seen < hold {
		return false, nil
	}
	failpoint.At(failpoint.Closing)
	if err := w.servers.CloseFor(ctx, src.name, src.runID, w.shard, w.view.Epoch); err != nil {
		return false, err
	}
	failpoint.At(failpoint.Closed)
	src.done = true
	w.log.Info("a cache server has handed over its rows", "server", src.name, "epoch", w.view.Epoch, "carried", src.copied)
	return false, nil
}

// pass ends the first time through a server.
func (w *warmer) finishFirstPass(ctx context.Context, src *source) error {
	if err := w.servers.CarriedFrom(ctx, src.name, src.runID, w.shard, w.view.Epoch, w.token); err != nil {
		return err
	}
	src.done = true
	w.log.Info("the rows of a cache server are where they will be read", "server", src.name, "epoch", w.view.Epoch, "carried", src.copied)
	return nil
}

// until is how long the view holds by which entries are taken over; false: it does not any more.
func (w *warmer) until() (time.Time, bool) {
	view, asked := w.confirmation.View()
	until := asked.Add(w.viewTTL)
	return until, view.Same(w.view) && time.Now().Before(until)
}

// scan looks at some entries of a server and takes over what the change takes from it.
func (w *warmer) scan(ctx context.Context, t *topology.Topology, src *source) error {
	names, next, err := w.servers.Scan(ctx, src.name, src.runID, src.cursor)
	if err != nil {
		return err
	}
	items := w.items(t, src.name, names)
	for len(items) > 0 {
		n := min(len(items), warmBatch)
		until, ok := w.until()
		if !ok {
			return nil // these names come again
		}
		for i := range items[:n] {
			items[i].Carry.Until = until
		}
		begun := time.Now()
		src.copied += w.cache.CarryOver(ctx, items[:n])
		items = items[n:]
		pause := time.NewTimer(min(warmRestFactor*time.Since(begun), longestRest))
		select {
		case <-ctx.Done():
			pause.Stop()
			return ctx.Err()
		case <-pause.C:
		}
	}
	src.cursor, src.scanned = next, next == 0
	return nil
}

// items makes those names of entries that the change takes from a server into what is taken over. Without Carry.Until: it is never too late.
func (w *warmer) items(t *topology.Topology, server string, names []string) []cache.Item {
	var items []cache.Item
	hasher := ring.NewHasher()
	var k keyspace.Key
	for _, name := range names {
		generation, flush, key, ok := cache.ParseName(name)
		if !ok {
			continue
		}
		if isRow, err := w.keyspaces.Match(hasher, []byte(key), &k); !isRow || err != nil || flush != t.Flush(k.ShardVnode) {
			continue
		}
		if s := t.ShardOf(k.ShardKey, k.ShardVnode); s == ring.None || t.Shards[s].Name != w.shard {
			continue
		}
		copies := t.Copies(w.view, k.CacheVnode, k.ShardVnode)
		was, is, moves := copies.Moves()
		if !moves || was.Generation != generation || t.Caches[was.Server].Name != server {
			continue
		}
		items = append(items, cache.Item{
			Ref: rowroute.Ref(t, is, &k), TTL: k.Keyspace.TTL, NegTTL: k.Keyspace.NegativeTTL,
			Carry: cache.Carry{Ref: rowroute.Ref(t, was, &k), Shard: w.shard, Epoch: w.view.Epoch},
		})
	}
	return items
}
