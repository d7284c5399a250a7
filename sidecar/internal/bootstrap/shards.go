package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

const (
	// setUpTimeout bounds each step on a shard during the start: reading its topology, setting it up, and checking
	// its tables.
	setUpTimeout = 5 * time.Second
	// checkTimeout bounds CheckTables.
	checkTimeout = 10 * time.Second
)

// SetUpShards installs ringside's schema on every shard and checks the tables. A shard that does not answer is left to
// reconcile.ShardReconciler. A keyspace that does not fit its table is no error either, since a migration may run
// only after the start: its keys are refused, and status names it. An error points to its cause in the configuration.
func (s *Starter) SetUpShards(ctx context.Context, t *topology.Topology) error {
	defer s.leaveTurn()
	errs := each.ParallelMap(t.Shards, func(sh topology.Shard) error { return s.setUpShard(ctx, t, sh.Name) })
	if err := config.Join(errs...); err != nil {
		return err
	}
	return s.registerTables(ctx, s.Config)
}

// registerTables records the tables of the keyspaces, and warns of keyspaces that differ from the records.
func (s *Starter) registerTables(ctx context.Context, cfg *config.Config) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	err := s.Tables.Register(ctx, cfg.Set().Keyspaces())
	if refused, ok := errors.AsType[*tables.KeyspaceError](err); ok {
		return cfg.At(keyspacePath(cfg, refused.Keyspace), refused)
	}
	if err != nil {
		s.Log.Warn("tables cannot be recorded yet", "error", err)
	}
	for _, problem := range s.Tables.Problems() {
		s.Log.Warn(problem.String())
	}
	return nil
}

// installAtStart calls reconcile.InstallShard until no open transaction blocks it. Such a shard is healthy, so becoming
// ready without it would let a rollout replace sidecars that serve it with sidecars that cannot.
func (s *Starter) installAtStart(ctx context.Context, t *topology.Topology, name string) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, setUpTimeout)
		err := reconcile.InstallShard(attempt, s.Fleet, t, name)
		cancel()
		if !errors.Is(err, shard.ErrLocked) {
			return err
		}
		s.Log.Warn("not ready until the schema of a shard is upgraded", "shard", name, "error", err)
		if err := wait.Sleep(ctx, reconcile.UpgradeRetry); err != nil {
			return err
		}
	}
}

func (s *Starter) setUpShard(ctx context.Context, t *topology.Topology, name string) error {
	err := s.installAtStart(ctx, t, name)
	if wrong, ok := errors.AsType[*origin.WrongShardError](err); ok {
		return s.Config.At(s.shardPath(name), wrong)
	}
	if old, ok := errors.AsType[*origin.VersionError](err); ok {
		return s.Config.At(s.shardPath(name), old)
	}
	if err != nil {
		s.Log.Warn("a shard cannot be set up yet", "shard", name, "error", err)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	s.listProblems(ctx, t, name, s.Config.Set().Keyspaces())
	return nil
}

// listProblems has the fleet log and keep how keyspaces do not fit their tables on the named shard.
func (s *Starter) listProblems(ctx context.Context, t *topology.Topology, name string, keyspaces []*keyspace.Keyspace) {
	for _, ks := range keyspaces {
		if !serves(t, name, ks) {
			continue
		}
		err := s.Fleet.CheckTable(ctx, name, ks)
		if _, unfit := errors.AsType[*origin.TableError](err); err != nil && !unfit {
			s.Log.Warn("a table cannot be checked", "shard", name, "table", ks.Table, "error", err)
		}
	}
}

// RefreshProblems lists the problems of keyspaces that a reload has just added, before any client uses them.
func (s *Starter) RefreshProblems(ctx context.Context, added []*keyspace.Keyspace) {
	t := s.Topology.Current()
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for _, sh := range t.Shards {
		s.listProblems(ctx, t, sh.Name, added)
	}
}

// serves reports whether the named shard needs the table of ks. Only the home shard needs a home table.
func serves(t *topology.Topology, name string, ks *keyspace.Keyspace) bool {
	return name == t.Home() || !t.OnHome(ks) && (!ks.Home || t.Table(ks.Table) != nil)
}

// shardPath returns the configuration path of a shard's DSN, or that of the list if the shard was added later.
func (s *Starter) shardPath(name string) string {
	for i := range s.Config.Shards {
		if s.Config.Shards[i].Name == name {
			return fmt.Sprintf("shards[%d].dsn", i)
		}
	}
	return "shards"
}

// CheckTables checks that the keyspaces which a reload adds fit their tables on every shard that answers, and records
// those tables. cfg is the configuration that defines the keyspaces. Unlike a start, a reload can be refused at no
// cost, and is repeated until the tables fit.
func (s *Starter) CheckTables(ctx context.Context, cfg *config.Config, keyspaces []*keyspace.Keyspace) error {
	t := s.Topology.Current()
	if len(keyspaces) == 0 || t == nil { // the rest of the start checks them
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for _, ks := range keyspaces {
		for _, sh := range t.Shards {
			if !serves(t, sh.Name, ks) {
				continue
			}
			err := s.Fleet.CheckTable(ctx, sh.Name, ks)
			if table, ok := errors.AsType[*origin.TableError](err); ok {
				return cfg.At(keyspacePath(cfg, ks.Name), table)
			}
			if err != nil {
				s.Log.Warn("a table cannot be checked", "shard", sh.Name, "table", ks.Table, "error", err)
			}
		}
	}
	err := s.Tables.Admit(ctx, keyspaces)
	if refused, ok := errors.AsType[*tables.KeyspaceError](err); ok {
		return cfg.At(keyspacePath(cfg, refused.Keyspace), refused)
	}
	return err
}

// keyspacePath returns the configuration path of a keyspace's table.
func keyspacePath(cfg *config.Config, name string) string {
	for i := range cfg.Keyspaces {
		if cfg.Keyspaces[i].Name == name {
			return fmt.Sprintf("keyspaces[%d].table", i)
		}
	}
	return "keyspaces"
}
