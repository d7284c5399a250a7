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
// from just before and after its commit. It has an entry, by name, for each shard on which the transaction may commit
// DDL.
//
// The transaction's report is not enough. It misses DDL that runs outside a transaction block, or that takes no
// exclusive lock on such a table: DETACH PARTITION CONCURRENTLY, or renaming an enum's value or a schema.
type migration map[string]*shardMigration

// shardMigration is the state of a migration on one shard.
type shardMigration struct {
	// before maps the name of each keyspace's table to the fingerprint of its definition before the commit.
	before map[string]string
	// flushed is the set of keyspaces, by name, whose cached rows the commit itself has all invalidated, so that they
	// need not be invalidated again for the DDL.
	flushed map[string]bool
}

// WatchMigration saves a fingerprint of the definition of each table with cached rows on the given shards, so that
// AfterEnd can tell which of those tables the DDL has changed. Call it before a statement that commits on those shards,
// and do not send that statement after an error. It does nothing unless the transaction is known to have run DDL, and
// skips the shards that it has already read.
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

// NoteFlushed records which keyspaces the commit on the named shard has invalidated as a whole, so that AfterEnd does
// not invalidate them again. It finds them in report, which lists what the transaction has changed on that shard.
// keyspaces has all configured keyspaces. The caller must already have had the rows in report invalidated.
func (c *Change) NoteFlushed(name string, report *origin.Report, keyspaces *keyspace.Set) {
	if on := c.migration[name]; on != nil {
		for _, ks := range keyspaces.Keyspaces() {
			if _, all := report.Keys(ks, origin.ReporterOf(ks)); all {
				on.flushed[ks.Name] = true
			}
		}
	}
}

// flush invalidates all cached rows of each table whose definition differs from what it was before the DDL committed.
// It returns when no reader can be given a row from before the DDL. It runs after failed DDL too, since DDL outside a
// transaction block may have committed a part. The error wraps shard.ErrOutcomeUnknown.
func (m migration) flush(ctx context.Context, deps *Deps) error {
	t := deps.Topology.Current()
	var all errgroup.Group // The shards are handled concurrently, so that they can share one flush.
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

// finishMigration invalidates the cached rows that the ended transaction's DDL has changed. It runs migration.flush off
// the event loop, and waits for it.
func (c *Change) finishMigration(env Env) (err error) {
	env.Task.Offload(func(ctx context.Context) { err = c.migration.flush(ctx, env.Deps) })
	return err
}
