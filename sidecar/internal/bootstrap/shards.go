package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// setUpShards installs what ringside needs on every shard and checks the tables. A shard that does not answer is left for its keeper; what is
// wrong with one that does is an error that says where in the configuration its cause stands.
func (s *Starter) SetUpShards(ctx context.Context, t *topology.Topology) error {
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
	setUpTimeout = 5 * time.Second
)

// installAtStart is install, for as long as a transaction is in its way: the shard is well, and to be ready without it would have a rollout replace sidecars that serve
// it by ones that cannot.
func (s *Starter) installAtStart(ctx context.Context, t *topology.Topology, name string) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, setUpTimeout)
		err := reconcile.InstallShard(attempt, s.Fleet, t, name)
		cancel()
		if !errors.Is(err, shard.ErrLocked) {
			return err
		}
		s.Log.Warn("not ready until the schema of a shard is upgraded", "shard", name, "error", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(reconcile.UpgradeRetry):
		}
	}
}

func (s *Starter) setUpShard(ctx context.Context, t *topology.Topology, name string) error {
	err := s.installAtStart(ctx, t, name)
	if wrong, ok := errors.AsType[*origin.WrongShardError](err); ok {
		return s.Config.At(s.shardPath(name), wrong)
	}
	if err != nil {
		s.Log.Warn("a shard cannot be set up yet", "shard", name, "error", err)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	var errs []error
	for _, ks := range s.Config.Set().Keyspaces() {
		err := s.Fleet.CheckTable(ctx, name, ks)
		if table, ok := errors.AsType[*origin.TableError](err); ok {
			errs = append(errs, s.Config.At(keyspacePath(s.Config, ks.Name), table))
		} else if err != nil {
			s.Log.Warn("a table cannot be checked", "shard", name, "table", ks.Table, "error", err)
		}
	}
	return config.Join(errs...)
}

// shardPath is where the configuration speaks of a shard; it may not, if the shard came later.
func (s *Starter) shardPath(name string) string {
	for i := range s.Config.Shards {
		if s.Config.Shards[i].Name == name {
			return fmt.Sprintf("shards[%d].dsn", i)
		}
	}
	return "shards"
}

// checkTables looks whether keyspaces fit their tables on every shard that answers, as at the start.
func (s *Starter) CheckTables(ctx context.Context, cfg *config.Config, keyspaces []*keyspace.Keyspace) error {
	t := s.Topology.Current()
	if len(keyspaces) == 0 {
		return nil
	}
	if t == nil {
		return errors.New("the sidecar is still starting: try again when it is ready")
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for _, ks := range keyspaces {
		for _, sh := range t.Shards {
			err := s.Fleet.CheckTable(ctx, sh.Name, ks)
			if table, ok := errors.AsType[*origin.TableError](err); ok {
				return cfg.At(keyspacePath(cfg, ks.Name), table)
			} else if err != nil {
				s.Log.Warn("a table cannot be checked", "shard", sh.Name, "table", ks.Table, "error", err)
			}
		}
	}
	return nil
}

// keyspacePath is where a configuration speaks of the table of a keyspace.
func keyspacePath(cfg *config.Config, name string) string {
	for i := range cfg.Keyspaces {
		if cfg.Keyspaces[i].Name == name {
			return fmt.Sprintf("keyspaces[%d].table", i)
		}
	}
	return "keyspaces"
}

// checkTimeout bounds the look at the tables of new keyspaces.
const checkTimeout = 10 * time.Second
