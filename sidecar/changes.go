package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// changes does what operators ask for. The life cycle carries it out.
type changes struct {
	topology *topology.Holder
	feed     *feed
	servers  *cache.Servers
	carrier  *handover.Carrier
	adopter  *adopter
	configOf func(c topology.Cache) cache.ServerConfig
	modeOf   func(server string) string  // plain_keys, by the configuration
	seen     func() map[string]diagnosis // how the cache servers are, by this sidecar's probes
	pardon   func(server string)
	members  func() []membership.Member
	agreed   func() bool // all living sidecars have the same topology as this one, and it knows of them

	scope          string // see scopeOf
	connectTimeout time.Duration
}

const (
	// changeTries is how often a change is begun anew because somebody else was quicker.
	changeTries = 5
	// spreadWithin is how long a change is given to spread where gossip alone decides whether it stays.
	// A sidecar that was just lost is off the list by then.
	spreadWithin = 8 * time.Second
)

// errNotSpread is for a change that another sidecar may still displace without knowing of it.
var errNotSpread = errors.New("the change is made here, but not all sidecars have it yet, and one that changes the ring too may displace it: look at the ring before you try again")

// change makes the next topology, or refuses.
type change func(t *topology.Topology) (*topology.Topology, error)

// do implements admin.Deps.Change.
func (c *changes) do(ctx context.Context, want admin.Change) (admin.Changed, error) {
	next, err := c.plan(want)
	if err != nil {
		return admin.Changed{}, err
	}
	c.feed.refresh(ctx) // decide by what counts, not by what was heard last
	if t := c.topology.Current(); awaitsRing(t, c.seen(), c.scope) {
		return admin.Changed{}, refusef("this sidecar has not been told the cluster's ring: ask another one, or mend its gossip")
	} else if t.Undecided() && (want.Verb == admin.AddCache || want.Verb == admin.ClaimCache) {
		if err := c.found(t); err != nil {
			return admin.Changed{}, err
		}
	}
	found, err := c.check(ctx, want, next)
	if err != nil {
		return admin.Changed{}, err
	}
	t, err := c.commit(ctx, want, next)
	if err == nil {
		err = c.follow(ctx, want, t, found)
	}
	if err != nil {
		return admin.Changed{}, err
	}
	changed := admin.Changed{Epoch: t.Epoch, State: admin.Gone, Warning: found.warning}
	if i := t.CacheIndex(want.Name); i >= 0 {
		changed.State = string(t.Caches[i].State)
	} else if want.Name == "" {
		changed.State = ""
	}
	return changed, nil
}

// found makes a new cluster of an undecided topology, since an operator gives it a server.
func (c *changes) found(t *topology.Topology) error {
	next, err := topology.Found(topology.NewID(), t.Caches, t.Shards, false)
	if err == nil {
		c.feed.publish(next)
	}
	return err
}

// follow does what is to be done to servers once a change is committed as t. Nothing is deleted for one that was not.
func (c *changes) follow(ctx context.Context, want admin.Change, t *topology.Topology, found checked) error {
	order := handover.NoOrder
	switch {
	case want.Verb == admin.AdoptKeys:
		return c.adopter.begin(want.Flush)
	case want.Verb == admin.UpgradeCluster:
		for _, s := range t.Caches {
			if s.RunID != "" {
				_ = c.carrier.Mark(ctx, s.Name) // the life cycle marks a server that is away now
			}
		}
	case want.Verb == admin.ClaimCache, want.Adopt:
		order = handover.OrderClaim
	case found.flush:
		order = handover.OrderFlush
	}
	defer c.pardon(want.Name)
	if order == handover.NoOrder {
		return nil
	}
	_, err := c.carrier.Admit(ctx, want.Name, t.Epoch, order)
	if _, rejected := errors.AsType[*handover.RejectedError](err); rejected {
		return refusef("cache server %s: %v", want.Name, err)
	}
	return err
}

// plan checks what was asked for by itself. The error is an *admin.BadChangeError.
func (c *changes) plan(want admin.Change) (change, error) {
	bad := func(err error) error { return &admin.BadChangeError{Reason: err.Error()} }
	mode := topology.Mode(want.PlainKeys)
	if !mode.Valid() && (mode != "" || want.Verb == admin.SetCache) {
		return nil, bad(fmt.Errorf("plain_keys is %q: it must be auto, keep or disposable", mode))
	}
	switch want.Verb {
	case admin.AdoptKeys:
		return func(t *topology.Topology) (*topology.Topology, error) {
			if c.adopter.running() {
				return nil, errAdopting
			}
			return topology.BeginAdoption(t)
		}, nil
	case admin.CancelChange:
		return topology.Cancel, nil
	case admin.UpgradeCluster:
		return c.upgrade(), nil
	case admin.AddCache:
		if err := config.CheckName(want.Name); err != nil {
			return nil, bad(fmt.Errorf("name %w", err))
		}
		if err := config.CheckAddr(want.Addr); err != nil {
			return nil, bad(fmt.Errorf("addr %w", err))
		}
	}
	// A server that is there has a name by any rule.
	if want.Name == "" {
		return nil, bad(errors.New("name is missing"))
	}
	if err := config.CheckWeight(want.Weight); err != nil {
		return nil, bad(fmt.Errorf("weight %w", err))
	}
	switch want.Verb {
	case admin.AddCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			server := topology.Cache{Name: want.Name, Addr: want.Addr, Weight: uint32(want.Weight), PlainKeys: mode}
			if want.Adopt && t.Format() == topology.Format1 {
				return nil, refusef("adopting keys needs cluster format 2: run `ringside cluster upgrade` first")
			}
			if mode == "" && t.Format() > topology.Format1 {
				server.PlainKeys = topology.Mode(c.modeOf(want.Name))
			}
			return topology.AddCache(t, server)
		}, nil
	case admin.SetCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			return topology.SetPlainKeys(t, want.Name, mode)
		}, nil
	case admin.ClaimCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			if t.CacheIndex(want.Name) < 0 {
				return nil, &topology.Refusal{Unknown: true, Reason: "there is no cache server " + want.Name}
			}
			return t, nil // the life cycle takes it in when it has the marker
		}, nil
	case admin.DrainCache:
		return func(t *topology.Topology) (*topology.Topology, error) { return topology.DrainCache(t, want.Name) }, nil
	case admin.WeighCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			return topology.WeighCache(t, want.Name, uint32(want.Weight))
		}, nil
	case admin.RemoveCache:
		if want.LoseKeys {
			return func(t *topology.Topology) (*topology.Topology, error) { return topology.LoseCache(t, want.Name) }, nil
		}
		return func(t *topology.Topology) (*topology.Topology, error) { return topology.RemoveCache(t, want.Name) }, nil
	}
	return nil, bad(fmt.Errorf("%q is nothing that can be done with a cache server", want.Verb))
}

// upgrade is the change to the newest format, with the modes of the configuration and what the servers say of
// themselves.
func (c *changes) upgrade() change {
	id := topology.NewID()
	return func(t *topology.Topology) (*topology.Topology, error) {
		modes, met := map[string]topology.Mode{}, map[string]topology.Process{}
		for name, s := range c.seen() {
			modes[name] = topology.Mode(c.modeOf(name))
			p := topology.Process{RunID: s.runID}
			if s.kept != keptByConfiguration {
				p.Kept = s.kept
			}
			if len(t.Shards) > 0 && s.usable && s.replacedGen == 0 {
				p.ReplID = s.replID
			}
			met[name] = p
		}
		return topology.Upgrade(t, id, modes, met)
	}
}

// commit makes the change of whatever topology counts, and sees to it that it stays.
func (c *changes) commit(ctx context.Context, want admin.Change, next change) (*topology.Topology, error) {
	for range changeTries {
		t := c.topology.Current()
		to, err := next(t)
		if err != nil {
			return nil, err
		}
		if to != t {
			err = c.feed.commit(ctx, t, to)
		}
		_, refused := errors.AsType[*topology.Refusal](err)
		switch {
		case errors.Is(err, catalog.ErrConflict):
			continue
		case refused:
			return nil, err
		case err != nil:
			return nil, fmt.Errorf("the catalog did not take the change, or did not say so (look at the ring before you try again): %w", err)
		}
		if c.feed.catalog != nil {
			return to, nil
		}
		all := c.spread(ctx)
		if to = c.topology.Current(); !holds(to, want) {
			continue // displaced
		}
		if !all {
			return nil, errNotSpread
		}
		return to, nil
	}
	return nil, errors.New("the ring is being changed by others again and again: try again")
}

// spread waits until all sidecars that can be heard have the same topology, for a while, and reports whether they have. Where there is no
// catalog, only then it is known whether another one of the same epoch has displaced the change: whatever they make next begins with it.
func (c *changes) spread(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, spreadWithin)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for !c.agreed() {
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
	return true
}

// holds reports whether t is as a change wanted it.
func holds(t *topology.Topology, want admin.Change) bool {
	i := t.CacheIndex(want.Name)
	switch want.Verb {
	case admin.AddCache:
		return i >= 0 && t.Caches[i].Addr == want.Addr
	case admin.DrainCache:
		return i < 0 || t.Caches[i].State == topology.Draining
	case admin.WeighCache:
		return i >= 0 && int64(t.Caches[i].Weight) == want.Weight
	case admin.SetCache:
		return i >= 0 && string(cmp.Or(t.Caches[i].PlainKeys, topology.Auto)) == want.PlainKeys
	case admin.RemoveCache:
		return i < 0 || t.Caches[i].Leaving
	case admin.AdoptKeys:
		return t.Unadopted()
	case admin.UpgradeCluster:
		return t.Format() == topology.NewestFormat
	}
	return true // what it asked for may be over already
}
