package handover

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/keyplace"
	"ringside/sidecar/topology"
)

// Adoption is how far Adopt has come.
type Adoption struct {
	Seen, Carried, Deleted int64
	// Left are the keys that stay where they are because another server has them too, by the name of the server.
	Left map[string]topology.Strays
}

var errAdoptionEnded = errors.New("the ring may change again, since another adoption has ended: run the command again")

// adoption is one call of Adopt.
type adoption struct {
	c         *Carrier
	t         *topology.Topology
	clients   map[string]*redis.Client
	evictions map[string]eviction

	mu       sync.Mutex // guards the following
	progress Adoption
	left     map[string]topology.Strays
	report   func(Adoption)
}

// Adopt carries all keys that lie on a server that does not own them to their owners; with flush it deletes them. A key
// that two servers have is left alone, unless one is its owner and both evict freely: then only the owner's stays. The
// topology must be Unadopted, which holds the ring still. report is told the counts so far. After an error nothing is
// lost, and the call may be repeated.
//
// Where a pool of twemproxy places the keys, it carries none: without flush, Left has all that are misplaced.
func (c *Carrier) Adopt(ctx context.Context, flush bool, report func(Adoption)) (Adoption, error) {
	a := &adoption{c: c, t: c.deps.Current(), clients: map[string]*redis.Client{}, report: report}
	a.evictions, a.left = map[string]eviction{}, map[string]topology.Strays{}
	for _, s := range a.t.Caches {
		if s.RunID == "" {
			continue
		}
		cfg, err := c.deps.Servers.Config(s.Name)
		if err != nil {
			return a.progress, serverError(s.Name, err)
		}
		cfg.RunID = s.RunID
		a.clients[s.Name] = c.deps.Servers.Open(cfg, c.cfg.StepTimeout)
		defer a.clients[s.Name].Close()
	}
	if keyplace.PoolOf(a.t) != nil && !flush {
		return a.countLeftovers(ctx)
	}
	var evicting, others []*topology.Cache
	for i := range a.t.Caches {
		s := &a.t.Caches[i]
		if s.RunID == "" {
			continue
		}
		e, err := c.evictionOf(ctx, a.t, s.Name, a.clients[s.Name])
		if err != nil {
			return a.progress, err
		}
		if a.evictions[s.Name] = e; e.freely {
			evicting = append(evicting, s)
		} else {
			others = append(others, s)
		}
	}
	// Servers that evict freely give their keys at the same time, so that each makes room as it gets some. Keys that
	// must not be evicted come last, so that no others displace them.
	var together errgroup.Group
	for _, s := range evicting {
		together.Go(func() error { return a.server(ctx, s, flush) })
	}
	if err := together.Wait(); err != nil {
		return a.progress, err
	}
	for _, s := range others {
		if err := a.server(ctx, s, flush); err != nil {
			return a.progress, err
		}
	}
	a.progress.Left = a.left
	return a.progress, nil
}

// note changes the state under its lock.
func (a *adoption) note(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

// server adopts the strays of one server, and notes those that it has left.
func (a *adoption) server(ctx context.Context, s *topology.Cache, flush bool) error {
	placer, client := newPlacer(a.t), a.clients[s.Name]
	var twice tally
	why := causeMoved
	if flush {
		why = causeStrayFlag
	}
	err := a.c.removeStrays(ctx, client, s, why, func(remove strayRemoval) error {
		return serverError(s.Name, cache.EachPage(ctx, client, "", func(names []string) (bool, error) {
			byOwner := map[string][]string{}
			for _, name := range names {
				if owner := placer.owner(name); isPlain(name) && owner != s.Name && owner != "" {
					byOwner[owner] = append(byOwner[owner], name)
				}
			}
			for owner, keys := range byOwner {
				for batch := range slices.Chunk(keys, a.c.cfg.Batch) {
					if err := a.batch(ctx, s.Name, owner, batch, flush, remove, &twice); err != nil {
						return false, err
					}
				}
			}
			a.note(func() {
				a.progress.Seen += int64(len(names))
				a.report(a.progress)
			})
			return true, nil
		}))
	})
	if twice.count > 0 {
		a.note(func() { a.left[s.Name] = twice.strays() })
	}
	return err
}

// batch adopts some keys of one owner. A key leaves its server only if it is still what was copied: a program that does
// not go through ringside may still be writing it.
func (a *adoption) batch(ctx context.Context, from, to string, keys []string, flush bool, remove strayRemoval, twice *tally) error {
	removeWhenCurrent := func(keys, digests []string) (n int64, err error) {
		err = a.c.whenCurrent(ctx, func() error { n, err = remove(keys, digests); return err })
		return n, err
	}
	drop := func(keys []string) error {
		n, err := removeWhenCurrent(keys, slices.Repeat([]string{anyValue}, len(keys)))
		a.note(func() { a.progress.Deleted += n })
		return err
	}
	if flush {
		return drop(keys)
	}
	var allowed allowance
	if a.evictions[from].freely {
		allowed = a.evictions[to].allowance(1)
	}
	if allowed.granted() {
		// What the owner has too must go: once the owner has evicted its own, another adoption would serve it again.
		outdated, err := a.c.scripts.existing.Run(ctx, a.clients[to], keys).StringSlice()
		if err != nil {
			return serverError(to, err)
		}
		if err := drop(outdated); err != nil {
			return err
		}
		keys = without(keys, outdated)
	}
	keys, err := a.single(ctx, from, keys, twice)
	if err != nil || len(keys) == 0 {
		return err
	}
	// A failure after the copy leaves keys on both servers, so the replicas are asked before it too.
	owner := primaries{to: a.clients[to]}
	if err := owner.replicated(ctx, a.t, replicaPatience); err != nil {
		return err
	}
	x := &transfer{c: a.c, from: a.clients[from], to: a.clients[to], fromName: from, toName: to}
	x.allowed, x.digests, x.room = allowed, true, &room{name: to, client: x.to, allowed: allowed}
	parcels, err := x.copy(ctx, keys)
	if err != nil {
		return err
	}
	if err := a.withdrawDeleted(ctx, from, to, parcels); err != nil {
		return err
	}
	var stored, unchanged []string
	for _, p := range parcels {
		switch {
		case p.outcome == copyNew, p.evicted:
			stored, unchanged = append(stored, p.key), append(unchanged, p.digest)
		case p.outcome == copyThere && allowed.granted():
			stored, unchanged = append(stored, p.key), append(unchanged, anyValue)
		case p.outcome == copyThere, p.outcome == copyChanged:
			twice.add(p.key)
		}
	}
	if len(stored) == 0 {
		return nil
	}
	if err := owner.replicated(ctx, a.t, copyPatience); err != nil {
		return err
	}
	n, err := removeWhenCurrent(stored, unchanged)
	a.note(func() { a.progress.Carried += n })
	if err != nil || n == int64(len(stored)) {
		return err
	}
	changed, err := a.c.scripts.existing.Run(ctx, a.clients[from], stored).StringSlice()
	for _, key := range changed {
		twice.add(key)
	}
	return serverError(from, err)
}

// withdrawDeleted takes back the new copies whose originals are gone, unless a client has written them since:
//
//  1. The adoption reads a key from its server.
//  2. A client's DEL reaches that server and the owner.
//  3. The adoption stores the key on the owner.
func (a *adoption) withdrawDeleted(ctx context.Context, from, to string, parcels []parcel) error {
	copies := each.Filter(parcels, func(p parcel) bool { return p.outcome == copyNew })
	if len(copies) == 0 {
		return nil
	}
	keyOf := func(p parcel) string { return p.key }
	originals, err := a.c.scripts.existing.Run(ctx, a.clients[from], each.Map(copies, keyOf)).StringSlice()
	if err != nil || len(originals) == len(copies) {
		return serverError(from, err)
	}
	deleted := each.Filter(copies, func(p parcel) bool { return !slices.Contains(originals, p.key) })
	digests := each.Map(deleted, func(p parcel) string { return p.digest })
	owner := &a.t.Caches[a.t.CacheIndex(to)]
	return a.c.removeStrays(ctx, a.clients[to], owner, causeDeleted, func(remove strayRemoval) error {
		return a.c.whenCurrent(ctx, func() error { _, err := remove(each.Map(deleted, keyOf), digests); return err })
	})
}

func without(keys, others []string) []string {
	return slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(others, key) })
}

// single returns those of the keys that no other server has, and counts the rest.
func (a *adoption) single(ctx context.Context, from string, keys []string, twice *tally) ([]string, error) {
	for name, client := range a.clients {
		if name == from || len(keys) == 0 {
			continue
		}
		there, err := a.c.scripts.existing.Run(ctx, client, keys).StringSlice()
		if err != nil {
			return nil, serverError(name, err)
		}
		for _, key := range there {
			twice.add(key)
		}
		keys = without(keys, there)
	}
	return keys, nil
}
