package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/topologycopy"
	"ringside/shard/keyspace"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// catalogName stands for the catalog among the names of servers. No shard can have it.
const catalogName = "the catalog"

// facts are all that the judges know.
type facts struct {
	cfg  *config.Config
	file string
	// sidecars is the size of the fleet that the user has asked about; 0: none.
	sidecars int
	// forScript says that the home shard's template is wanted.
	forScript bool
	// topology is the cluster's if exists is set, else the one that the first start would create.
	topology *topology.Topology
	exists   bool
	// topologyErr says why it is not known whether the cluster exists, or why an older topology stands in for its own.
	topologyErr error

	machine   machine
	caches    []cacheServer
	databases []database // the shards, home first, and then the catalog unless it is one of them
}

// Examine checks the servers of the configuration that was read from file. Each has the timeout for all its answers.
// Unless sidecars is 0, the report says what so many need. The error is a fault of the configuration itself, or that of
// ctx.
func Examine(ctx context.Context, cfg *config.Config, file string, sidecars int, timeout time.Duration) (*Report, error) {
	f := &facts{cfg: cfg, file: file, sidecars: sidecars}
	if err := f.gather(ctx, timeout); err != nil {
		return nil, err
	}
	return f.judge(), nil
}

// gather asks all servers at once.
func (f *facts) gather(ctx context.Context, timeout time.Duration) error {
	d, err := deployment.New(f.cfg)
	if err != nil {
		return err
	}
	if err := f.readTopology(ctx, d, timeout); err != nil {
		return err
	}
	f.listServers()
	var wg sync.WaitGroup
	start := func(gather func(context.Context)) {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			gather(ctx)
		})
	}
	start(func(ctx context.Context) { f.machine = gatherMachine(ctx, f.cfg) })
	for i := range f.caches {
		start(func(ctx context.Context) { f.caches[i].err = f.caches[i].gather(ctx, d, f.topology) })
	}
	for i := range f.databases {
		start(func(ctx context.Context) { f.databases[i].err = f.databases[i].gather(ctx, d, f) })
	}
	wg.Wait()
	return ctx.Err()
}

func (f *facts) readTopology(ctx context.Context, d *deployment.Deployment, timeout time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if f.topology, f.topologyErr = d.Topology(ctx); f.topologyErr != nil {
		f.topology, _ = d.Saved() // as the sidecar does; it may have none
	} else if f.topology != nil && f.cfg.Catalog.DSN != "" {
		if err := d.CheckCluster(ctx, f.topology); err != nil {
			return f.cfg.At("catalog.dsn", err)
		}
	}
	if f.cfg.Catalog.DSN == "" {
		f.topology = topologycopy.Latest(ctx, f.cfg, deployment.Scope(f.cfg), d.Cache, f.topology)
	}
	if f.exists = f.topology != nil; !f.exists {
		f.topology, err = firstTopology(f.cfg)
	}
	return err
}

// firstTopology places keys and rows as the first start would.
func firstTopology(cfg *config.Config) (*topology.Topology, error) {
	var caches []topology.Cache
	for _, c := range cfg.Caches {
		caches = append(caches, topology.Cache{
			Name: c.Name, Addr: cmp.Or(c.Addr, topology.UnknownAddr(c.Name)), Weight: uint32(c.Weight), Gen: 1,
			PlainKeys: topology.Mode(cfg.PlainKeysOf(c.Name)),
		})
	}
	var shards []topology.Shard
	for _, sh := range cfg.Shards {
		shards = append(shards, topology.Shard{
			Name: sh.Name, DSN: sh.DSN.Bare(), Weight: uint32(sh.Weight), MaxConnections: sh.MaxConnections,
		})
	}
	t, err := topology.FoundWith(topology.NewID(), caches, shards, deployment.ListedDatabases(cfg), false)
	if err != nil || cfg.Postgres == nil {
		return t, err
	}
	content := t.Content()
	content.Results.Follows = cfg.Postgres.CacheNewTables
	if t, err = topology.New(content); err != nil {
		return nil, err
	}
	return topology.FoundResults(t, cfg.Postgres.CachedTables) // the names are only shown, so they need no schema
}

// listServers names the servers that a sidecar would use: those of the topology, with the file's credentials.
func (f *facts) listServers() {
	for _, c := range f.topology.Caches {
		i := slices.IndexFunc(f.cfg.Caches, func(listed config.Cache) bool { return listed.Name == c.Name })
		f.caches = append(f.caches, cacheServer{Cache: c, entry: entry("caches", i)})
	}
	hasCatalog := f.cfg.Catalog.DSN == ""
	for _, sh := range f.topology.Shards {
		i := slices.IndexFunc(f.cfg.Shards, func(listed config.Shard) bool { return listed.Name == sh.Name })
		db := database{
			name: sh.Name, entry: entry("shards", i), shard: true, budget: sh.MaxConnections,
			dsn: deployment.DSN(f.cfg, sh), directDSN: deployment.DirectDSN(f.cfg, sh),
		}
		db.catalog = !hasCatalog && db.dsn == string(f.cfg.Catalog.DSN)
		hasCatalog = hasCatalog || db.catalog
		for _, ks := range f.cfg.Set().Keyspaces() {
			if sh.Name == f.topology.Home() || f.spread(ks) {
				db.keyspaces = append(db.keyspaces, ks)
			}
		}
		db.cachesNew = f.topology.Results().Follows
		for _, table := range f.topology.Results().Tables {
			db.cached = append(db.cached, table.Name)
		}
		if sh.Name == f.topology.Home() {
			f.databases = slices.Insert(f.databases, 0, db)
		} else {
			f.databases = append(f.databases, db)
		}
	}
	if dsn := string(f.cfg.Catalog.DSN); !hasCatalog {
		f.databases = append(f.databases,
			database{name: catalogName, entry: "catalog", catalog: true, dsn: dsn, directDSN: dsn})
	}
}

// spread reports whether the keyspace's table is, or is to be, sharded over several shards.
func (f *facts) spread(ks *keyspace.Keyspace) bool {
	if len(f.topology.Shards) < 2 {
		return false
	}
	if record := f.topology.Table(ks.Table); record != nil {
		return record.Kind == topology.ShardedTable
	}
	return !ks.Home
}

// known reports whether it is known which cluster the sidecar would belong to.
func (f *facts) known() bool { return f.exists || f.topologyErr == nil }

// follows reports whether the configuration promises that the changes of a database are followed.
func (f *facts) follows(db *database) bool {
	return f.cfg.Invalidation == "wal" && db.isCached()
}

// isCached reports whether rows of the database, or results from it, are cached.
func (db *database) isCached() bool { return len(db.keyspaces) > 0 || db.cachesResults() }

func (db *database) cachesResults() bool { return len(db.cached) > 0 || db.cachesNew }

// entry names the element i of a list in the file; the list itself if it has no such element.
func entry(list string, i int) string {
	if i < 0 {
		return list
	}
	return fmt.Sprintf("%s[%d]", list, i)
}

// isListed reports whether a server's entry is one of the file's. A server that a command has added need not have one.
func isListed(entry string) bool { return entry != "caches" && entry != "shards" }

func (f *facts) keyspaceEntry(ks *keyspace.Keyspace) string {
	i := slices.IndexFunc(f.cfg.Keyspaces, func(k config.Keyspace) bool { return k.Name == ks.Name })
	return entry("keyspaces", i)
}
