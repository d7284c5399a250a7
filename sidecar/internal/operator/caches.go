package operator

import (
	"context"
	"errors"
	"fmt"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/membership"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// Caches checks and commits an operator's changes of the cache servers. The cache reconciler then carries them out. Set
// the fields before use.
type Caches struct {
	Config   *config.Config
	Topology *topology.Holder
	Feed     *feed.Feed
	Servers  *cache.Servers
	Handover *handover.Carrier
	Prober   *reconcile.Prober
	Ring     *reconcile.CacheReconciler
	Adopter  *Adopter
	Placer   *databases.Placer
	// Loaded returns the configuration as it was last reloaded, which may list more servers than Config.
	Loaded func() *config.Config
	// ServerConfig adds this sidecar's credentials to a cache server of a topology.
	ServerConfig func(topology.Cache) cache.ServerConfig
	Members      func() []membership.Member
	// Unanimous reports whether all sidecars are known and have this sidecar's topology.
	Unanimous func() bool
	// ResultSecret is schema.Watcher.ResultSecret.
	ResultSecret func(ctx context.Context, home string) (string, error)

	inspector *fitness.Inspector // set by NewShards
}

// Change validates a request, checks it against the servers, and commits it. It implements admin.Deps.Change.
func (c *Caches) Change(ctx context.Context, want admin.Change) (admin.Changed, error) {
	if want.Verb == admin.AddCache && want.Addr == "" {
		addr, err := c.listedAddr(ctx, want.Name)
		if err != nil {
			return admin.Changed{}, err
		}
		want.Addr = addr
	}
	if err := validate(want); err != nil {
		return admin.Changed{}, &admin.BadChangeError{Reason: err.Error()}
	}
	c.Feed.Refresh(ctx) // decide by the latest topology
	before := c.Topology.Current()
	if err := c.requireRing(before); err != nil {
		return admin.Changed{}, err
	}
	if before.Undecided() && (want.Verb == admin.AddCache || want.Verb == admin.ClaimCache) {
		if err := c.createCluster(before); err != nil {
			return admin.Changed{}, err
		}
	}
	var survey databases.Survey
	switch {
	case want.Verb == admin.MoveDatabase, want.Verb == admin.SpreadDatabase:
		return c.changeDatabase(ctx, want)
	case want.LoseKeys && len(c.Topology.Current().DatabasesOn(want.Name)) > 0: // accepted only if the server is away
	case want.Verb == admin.DrainCache, want.Verb == admin.RemoveCache:
		survey = c.surveyDeparture(ctx, want.Name)
	}
	next, err := c.plan(want, survey.Offers())
	if err != nil {
		return admin.Changed{}, err
	}
	checked, err := c.check(ctx, want, next, survey)
	if err != nil {
		return admin.Changed{}, err
	}
	t, err := c.commit(ctx, want, next)
	if err == nil {
		err = c.afterCommit(ctx, want, t, checked)
	}
	if err != nil {
		return admin.Changed{}, err
	}
	if want.Verb == admin.SetCache && want.Addr != "" {
		if !c.Ring.AdmitMoved(ctx, want.Name) && checked.warning == "" {
			checked.warning = want.Name + " does not serve at its new address yet: if that lasts, `ringside status` says why"
		}
		t = c.Topology.Current()
	}
	changed := admin.Changed{Epoch: t.Epoch, State: admin.Gone, Summary: checked.summary, Warning: checked.warning}
	if i := t.CacheIndex(want.Name); i >= 0 {
		changed.State = string(t.Caches[i].State)
	} else if want.Name == "" {
		changed.State = ""
	}
	return changed, nil
}

// requireRing refuses a change while t is not the topology that the cache servers are used by.
func (c *Caches) requireRing(t *topology.Topology) error {
	if reconcile.AwaitsRing(t, c.Prober.Statuses(), feed.Scope(c.Config)) {
		return topology.Refusef("this sidecar has not been told the cluster's ring: ask another one, or fix its gossip")
	}
	return nil
}

// createCluster turns an undecided topology into a new cluster, because an operator has given it a server.
func (c *Caches) createCluster(t *topology.Topology) error {
	listed := append(t.Content().Databases, deployment.PooledDatabase(c.Config)...)
	next, err := topology.FoundWith(topology.NewID(), t.Caches, t.Shards, listed, false)
	if err == nil {
		c.Feed.Publish(next)
	}
	return err
}

// afterCommit acts on the servers once the change is committed as t, so that a failed change deletes nothing.
func (c *Caches) afterCommit(ctx context.Context, want admin.Change, t *topology.Topology, checked preflight) error {
	order := handover.NoOrder
	switch {
	case want.Verb == admin.AdoptKeys:
		return c.Adopter.begin(want.Flush)
	case want.Verb == admin.UpgradeCluster:
		for _, s := range t.Caches {
			if s.RunID != "" {
				_ = c.Handover.Mark(ctx, s.Name) // the reconciler marks a server that is unreachable now
			}
		}
	case want.Verb == admin.ClaimCache, want.Adopt:
		order = handover.OrderClaim
	case checked.flush:
		order = handover.OrderFlush
	}
	defer c.Prober.Retry(want.Name)
	if order == handover.NoOrder {
		return nil
	}
	_, err := c.Handover.Admit(ctx, want.Name, t.Epoch, order)
	if _, rejected := errors.AsType[*handover.RejectedError](err); rejected {
		return topology.Refusef("cache server %s: %v", want.Name, err)
	}
	return err
}

// validate checks a request on its own.
func validate(want admin.Change) error {
	if mode := topology.Mode(want.PlainKeys); !mode.Valid() && (mode != "" || want.Verb == admin.SetCache && want.Addr == "") {
		return fmt.Errorf("plain_keys is %q: it must be auto, keep or disposable", mode)
	}
	switch want.Verb {
	case admin.AdoptKeys, admin.CancelChange, admin.UpgradeCluster:
		return nil
	case admin.SpreadDatabase:
		if want.Database != 0 {
			return errors.New("only database 0 can be spread: the others are always whole")
		}
		return nil
	case admin.AddCache:
		if err := config.CheckName(want.Name); err != nil {
			return fmt.Errorf("name %w", err)
		}
	}
	if err := config.CheckAddr(want.Addr); err != nil && (want.Addr != "" || want.Verb == admin.AddCache) {
		return fmt.Errorf("addr %w", err)
	}
	if want.Verb == admin.SetCache && (want.Addr == "" && want.LoseKeys || want.Addr != "" && want.PlainKeys != "") {
		return errors.New("set takes either plain_keys, or addr and perhaps lose_keys")
	}
	// The other verbs name an existing server, whose name need not pass CheckName.
	if want.Name == "" {
		return errors.New("name is missing")
	}
	if err := config.CheckWeight(want.Weight); err != nil {
		return fmt.Errorf("weight %w", err)
	}
	return nil
}

// plan returns the change of a valid request for the cache servers. offers decide where the whole databases of a server
// go that is drained or removed. The error is an *admin.BadChangeError.
func (c *Caches) plan(want admin.Change, offers map[string]topology.Offer) (feed.Change, error) {
	mode := topology.Mode(want.PlainKeys)
	switch want.Verb {
	case admin.AdoptKeys:
		return func(t *topology.Topology) (*topology.Topology, error) {
			if c.Adopter.running() {
				return nil, errAdopting
			}
			return topology.BeginAdoption(t)
		}, nil
	case admin.CancelChange:
		return topology.Cancel, nil
	case admin.UpgradeCluster:
		return c.upgrade(), nil
	case admin.AddCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			server := topology.Cache{Name: want.Name, Addr: want.Addr, Weight: uint32(want.Weight), PlainKeys: mode}
			if want.Adopt && t.Format() == topology.Format1 {
				return nil, topology.Refusef("adopting keys needs cluster format 2: run `ringside cluster upgrade` first")
			}
			if mode == "" && t.Format() > topology.Format1 {
				server.PlainKeys = topology.Mode(c.Loaded().PlainKeysOf(want.Name))
			}
			return topology.AddCache(t, server)
		}, nil
	case admin.SetCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			if want.Addr != "" {
				return topology.SetAddr(t, want.Name, want.Addr, topology.SentinelRecord{})
			}
			return topology.SetPlainKeys(t, want.Name, mode)
		}, nil
	case admin.ClaimCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			if t.CacheIndex(want.Name) < 0 {
				return nil, &topology.Refusal{Unknown: true, Reason: "there is no cache server " + want.Name}
			}
			return t, nil // the reconciler admits the server once it has the marker
		}, nil
	case admin.DrainCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			return topology.DrainCacheAmong(t, want.Name, offers)
		}, nil
	case admin.WeighCache:
		return func(t *topology.Topology) (*topology.Topology, error) {
			return topology.WeighCache(t, want.Name, uint32(want.Weight))
		}, nil
	case admin.RemoveCache:
		if want.LoseKeys {
			return func(t *topology.Topology) (*topology.Topology, error) { return topology.LoseCache(t, want.Name) }, nil
		}
		return func(t *topology.Topology) (*topology.Topology, error) {
			return topology.RemoveCacheAmong(t, want.Name, offers)
		}, nil
	}
	return nil, badChange("%q is nothing that can be done with a cache server", want.Verb)
}

// upgrade returns the change to the newest format. It takes each server's mode from the configuration, and its process
// from the last probe.
func (c *Caches) upgrade() feed.Change {
	id := topology.NewID()
	return func(t *topology.Topology) (*topology.Topology, error) {
		modes, processes := map[string]topology.Mode{}, map[string]topology.Process{}
		for name, s := range c.Prober.Statuses() {
			modes[name] = topology.Mode(c.Loaded().PlainKeysOf(name))
			p := topology.Process{RunID: s.RunID}
			if s.Kept != reconcile.KeptByConfiguration {
				p.Kept = s.Kept
			}
			if len(t.Shards) > 0 && s.Usable && s.ReplacedGen == 0 {
				p.ReplID = s.ReplID
			}
			processes[name] = p
		}
		next, err := topology.Upgrade(t, id, modes, processes)
		if err != nil || t.Format() > topology.Format1 { // which has its home shard
			return next, err
		}
		for _, sh := range c.Config.Shards { // the topology has them by name, so only the file knows the first
			if t.ShardIndex(sh.Name) >= 0 {
				return topology.WithHome(next, sh.Name)
			}
		}
		return next, nil
	}
}
