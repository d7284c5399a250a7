package ddl

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// This file invalidates the cached rows that DDL has changed.

// migration finds the keyspaces whose rows a transaction's DDL has changed, by comparing their tables' fingerprints
// from just before and after its commit. The transaction's report misses DDL that runs outside a transaction block, or
// that takes no exclusive lock on such a table: DETACH PARTITION CONCURRENTLY, or renaming an enum's value or a schema.
//
// It has an entry for each shard on which the transaction may commit DDL.
type migration map[string]*shardMigration

type shardMigration struct {
	before  map[string]string // fingerprints by table
	flushed map[string]bool   // the keyspaces, by name, that the commit has flushed already
}

// WatchMigration precedes a statement that commits on the shards, which must not be sent after an error. It does
// nothing unless the transaction is known to have run DDL, and may be repeated.
func (c *Change) WatchMigration(env Env, shards ...string) (err error) {
	if !env.Alters || env.Fingerprints == nil || len(env.Keyspaces.Keyspaces()) == 0 {
		return nil
	}
	for _, name := range shards {
		if c.migration[name] != nil {
			continue
		}
		on := &shardMigration{flushed: map[string]bool{}}
		env.Task.Offload(func(ctx context.Context) { on.before, err = env.Fingerprints(ctx, name) })
		if err != nil {
			return fmt.Errorf("reading the definitions of the cached tables: %w", err)
		}
		if c.migration == nil {
			c.migration = migration{}
		}
		c.migration[name] = on
	}
	return nil
}

// NoteFlushed takes a shard's report that the row service has invalidated.
func (c *Change) NoteFlushed(name string, report *origin.Report, keyspaces *keyspace.Set) {
	if on := c.migration[name]; on != nil {
		for _, ks := range keyspaces.Keyspaces() {
			if _, all := report.Keys(ks, origin.ReporterOf(ks)); all {
				on.flushed[ks.Name] = true
			}
		}
	}
}

// flush returns when no reader can be given a row from before the DDL. It follows a failure too, since DDL outside a
// transaction block may have committed a part. The error wraps shard.ErrOutcomeUnknown.
func (m migration) flush(ctx context.Context, deps *Deps) error {
	t := deps.Topology.Current()
	var all errgroup.Group // so that the shards share a flush
	for name, on := range m {
		all.Go(func() error {
			after, err := deps.Fingerprints(ctx, name)
			if err != nil {
				return fmt.Errorf("%w: cached rows may be from before the DDL for some seconds: %v",
					shard.ErrOutcomeUnknown, err)
			}
			var changed origin.Report
			for _, ks := range deps.Keyspaces.Keyspaces() {
				served := name == t.Home() || !t.OnHome(ks)
				if served && !on.flushed[ks.Name] && after[ks.Table] != on.before[ks.Table] {
					changed.AddAll(ks)
				}
			}
			return deps.Rows.CommittedSQL(ctx, name, &changed)
		})
	}
	return all.Wait()
}

// finishMigration runs flush for the transaction that has ended.
func (c *Change) finishMigration(env Env) (err error) {
	env.Task.Offload(func(ctx context.Context) { err = c.migration.flush(ctx, env.Deps) })
	return err
}
