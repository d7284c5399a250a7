package sidecar

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const (
	// bootPatience is how long a sidecar that has nothing kept asks a catalog that is there and does not answer in time: many sidecars may start at once, or its
	// server is starting itself. One that is not there, or refuses, is said at once.
	bootPatience = 30 * time.Second
	bootPause    = 500 * time.Millisecond
)

// firstTopology finds the topology to begin with: the catalog's; if that cannot be asked, the one kept from the last time; if there is none
// anywhere, a new one made from the configuration, unless another sidecar was quicker.
func (s *Sidecar) firstTopology(ctx context.Context) (*topology.Topology, error) {
	kept, err := topology.LoadFile(s.topologyFile())
	if err != nil {
		s.log.Warn("the topology kept from the last time is of no use", "error", err)
	}
	if kept != nil && kept.Undecided() {
		kept = nil
	}
	if s.catalog == nil {
		if kept != nil {
			return kept, nil
		}
		return s.bootstrap(ctx, nil)
	}
	t, err := s.askCatalog(ctx, kept)
	for began := time.Now(); err != nil && kept == nil && catalog.IsBusy(err) && time.Since(began) < bootPatience && ctx.Err() == nil; {
		s.log.Warn("the catalog does not answer in time: asking again", "error", err)
		select {
		case <-ctx.Done():
		case <-time.After(bootPause):
		}
		t, err = s.askCatalog(ctx, kept)
	}
	if _, wrong := errors.AsType[config.Errors](err); err == nil || wrong {
		return t, err
	}
	if taken, ok := errors.AsType[*takenShardError](err); ok && (kept == nil || kept.ID() != taken.cluster.ID) {
		return nil, s.cfg.At(s.shardPath(taken.shard), taken)
	}
	if kept != nil {
		s.log.Warn("the catalog cannot be asked: starting with the topology kept from the last time", "epoch", kept.Epoch, "error", err)
		return kept, nil
	}
	return nil, s.cfg.At("catalog.dsn", fmt.Errorf("the catalog cannot be asked and no topology is kept from an earlier start in %s: %w", s.cfg.DataDir, err))
}

// askCatalog returns the catalog's topology, which is made if there is none.
func (s *Sidecar) askCatalog(ctx context.Context, kept *topology.Topology) (*topology.Topology, error) {
	t, err := s.catalog.load(ctx, kept)
	if err != nil || t != nil {
		return t, err
	}
	if t, err = s.bootstrap(ctx, kept); err != nil {
		if first, _ := s.catalog.load(ctx, kept); first != nil { // another sidecar has set the shards up meanwhile
			return first, nil
		}
		return nil, err
	}
	return s.catalog.create(ctx, t)
}

// warnOfDifferences tells the operator whose changes of the configuration have no effect: a topology that exists counts.
func (s *Sidecar) warnOfDifferences(t *topology.Topology) {
	configured := map[string]bool{}
	for _, c := range s.cfg.Caches {
		configured["cache server "+c.Name] = true
		if i := t.CacheIndex(c.Name); i < 0 || t.Caches[i].Addr != c.Addr || t.Caches[i].Weight != uint32(c.Weight) {
			s.log.Warn("the configuration of a cache server is not the cluster's, which counts", "server", c.Name)
		} else if mode := topology.Mode(c.PlainKeys); mode != topology.Auto && mode != t.Caches[i].PlainKeys {
			cure := fmt.Sprintf("ringside cache set %s --plain-keys %s", c.Name, mode)
			if t.Format() == topology.Format1 {
				cure = "ringside cluster upgrade"
			}
			s.log.Warn("plain_keys of a cache server is not the cluster's, which counts", "server", c.Name, "cure", cure)
		}
	}
	for _, sh := range s.cfg.Shards {
		configured["shard "+sh.Name] = true
		if i := t.ShardIndex(sh.Name); i < 0 || t.Shards[i].Weight != uint32(sh.Weight) || t.Shards[i].MaxConnections != sh.MaxConnections {
			s.log.Warn("the configuration of a shard is not the cluster's, which counts", "shard", sh.Name)
		}
	}
	for _, c := range t.Caches {
		if !configured["cache server "+c.Name] {
			s.log.Info("the cluster has a cache server that the configuration does not list", "server", c.Name)
		}
	}
	for _, sh := range t.Shards {
		if !configured["shard "+sh.Name] {
			s.log.Info("the cluster has a shard that the configuration does not list", "shard", sh.Name)
		}
	}
}

// warnOfKeys tells the operator what becomes of the keys that were there before ringside.
func (s *Sidecar) warnOfKeys(t *topology.Topology) {
	var misplaced int64
	for _, c := range t.Caches {
		misplaced += c.Strays.Count
		if c.Kept == topology.CameWithKeys && c.PlainKeys == topology.Disposable {
			s.log.Warn("a cache server came with keys, and plain_keys says disposable: it is emptied when it restarts", "server", c.Name)
		}
	}
	if t.Unadopted() {
		s.log.Warn("keys lie on cache servers that do not own them: clients cannot read them, and the ring cannot change, "+
			"until `ringside cache adopt` has carried them to their owners", "keys", misplaced)
	}
}

// markServers gives the servers of a topology the cluster's marker before clients write to them. Without a catalog the
// first topology has done so, or it is not known yet whether it counts. What fails here, the life cycle does later.
func (s *Sidecar) markServers(ctx context.Context, t *topology.Topology) {
	if s.catalog == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, feedTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, c := range t.Caches {
		if c.RunID != "" && c.State != topology.Down {
			wg.Go(func() { _ = s.handover.Mark(ctx, c.Name) })
		}
	}
	wg.Wait()
}

// setUpShards installs what ringside needs on every shard and checks the tables. A shard that does not answer is left for its keeper; what is
// wrong with one that does is an error that says where in the configuration its cause stands.
func (s *Sidecar) setUpShards(ctx context.Context, t *topology.Topology) error {
	errs := make([]error, len(t.Shards))
	var wg sync.WaitGroup
	for i := range t.Shards {
		wg.Go(func() { errs[i] = s.setUpShard(ctx, t, t.Shards[i].Name) })
	}
	wg.Wait()
	return config.Join(errs...)
}

const (
	// setUpTime is how long the start waits for a shard to be set up, and then for its tables to be checked.
	setUpTime = 5 * time.Second
	// upgradePause is the time between two attempts to upgrade a shard's schema that somebody's transaction is in the way of.
	upgradePause = 2 * time.Second
)

// installAtStart is install, for as long as a transaction is in its way: the shard is well, and to be ready without it would have a rollout replace sidecars that serve
// it by ones that cannot.
func (s *Sidecar) installAtStart(ctx context.Context, t *topology.Topology, name string) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, setUpTime)
		err := install(attempt, s.fleet, t, name)
		cancel()
		if !errors.Is(err, shard.ErrLocked) {
			return err
		}
		s.log.Warn("not ready until the schema of a shard is upgraded", "shard", name, "error", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(upgradePause):
		}
	}
}

func (s *Sidecar) setUpShard(ctx context.Context, t *topology.Topology, name string) error {
	err := s.installAtStart(ctx, t, name)
	if wrong, ok := errors.AsType[*origin.WrongShardError](err); ok {
		return s.cfg.At(s.shardPath(name), wrong)
	}
	if err != nil {
		s.log.Warn("a shard cannot be set up yet", "shard", name, "error", err)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, setUpTime)
	defer cancel()
	var errs []error
	for _, ks := range s.cfg.Set().Keyspaces() {
		err := s.fleet.CheckTable(ctx, name, ks)
		if table, ok := errors.AsType[*origin.TableError](err); ok {
			errs = append(errs, s.cfg.At(keyspacePath(s.cfg, ks.Name), table))
		} else if err != nil {
			s.log.Warn("a table cannot be checked", "shard", name, "table", ks.Table, "error", err)
		}
	}
	return config.Join(errs...)
}

// shardPath is where the configuration speaks of a shard; it may not, if the shard came later.
func (s *Sidecar) shardPath(name string) string {
	for i := range s.cfg.Shards {
		if s.cfg.Shards[i].Name == name {
			return fmt.Sprintf("shards[%d].dsn", i)
		}
	}
	return "shards"
}
