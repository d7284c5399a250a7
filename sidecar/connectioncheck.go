package sidecar

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const (
	// checkPatience is the least time that a server gets to answer a connectionCheck.
	checkPatience = 2 * time.Second
	// serverSays comes before a server's own error.
	serverSays = "; trying it gave: "
)

// connectionCheck tries the addresses and logins that a reload changes, before the sidecar uses them. So one wrong file
// cannot take a server away from all sidecars, or lead them to another database.
//
// A new address must answer. A new login need not if the former one fails too: the server is probably down, and must
// not hold up the logins of the others.
type connectionCheck struct {
	before, next         *config.Config
	changed              []string // the paths
	formerAccess, access *deployment.Access
	topology             *topology.Topology // nil during the start
	servers              *cache.Servers
}

// run returns config.Errors, for all servers that fail.
func (c connectionCheck) run(ctx context.Context) error {
	if c.topology == nil {
		return nil // no server is in use yet, and the start checks the new ones
	}
	var checks []func() error
	if touches(c.changed, "catalog.dsn") {
		checks = append(checks, func() error {
			_, err := c.database(ctx, way{
				path: "catalog.dsn", identify: deployment.IdentifyCatalog,
				former: string(c.before.Catalog.DSN), dsn: string(c.next.Catalog.DSN),
			})
			return err
		})
	}
	for i, listed := range c.next.Shards {
		path := fmt.Sprintf("shards[%d]", i)
		changed := slices.Contains(c.changed, path) || touches(c.changed, path+".d", path+".replicas") // dsn, direct_dsn
		if at := c.topology.ShardIndex(listed.Name); at >= 0 && changed {
			checks = append(checks, func() error { return c.shard(ctx, path, c.topology.Shards[at]) })
		}
	}
	for _, server := range c.topology.Caches {
		if c.access.Of(server.Name) != c.formerAccess.Of(server.Name) {
			checks = append(checks, func() error { return c.cache(ctx, server) })
		}
	}
	errs := each.ParallelMap(checks, func(check func() error) error { return check() })
	return config.Join(errs...)
}

// way is a connection string of the new configuration, and the one that it replaces.
type way struct {
	path        string
	shard       string // empty: the catalog
	former, dsn string
	identify    func(ctx context.Context, dsn string, perHost time.Duration) (deployment.Database, error)
}

func (c connectionCheck) perHost() time.Duration {
	return max(checkPatience, c.next.Limits.ShardConnectTimeout)
}

func (c connectionCheck) shard(ctx context.Context, path string, sh topology.Shard) error {
	pooled := way{
		path: path + ".dsn", shard: sh.Name, identify: deployment.IdentifyShard,
		former: deployment.DSN(c.before, sh), dsn: deployment.DSN(c.next, sh),
	}
	instance, err := c.database(ctx, pooled)
	if err != nil {
		return err
	}
	if dsn := deployment.DirectDSN(c.next, sh); dsn != pooled.dsn {
		direct := pooled
		direct.path, direct.former, direct.dsn = path+".direct_dsn", deployment.DirectDSN(c.before, sh), dsn
		other, err := c.database(ctx, direct)
		if err != nil {
			return err
		}
		if instance != "" && other != "" && instance != other {
			return c.next.At(direct.path, fmt.Errorf("%s leads to another server than %s: give both", direct.path, pooled.path))
		}
	}
	for i, dsn := range c.next.Shard(sh.Name).Replicas {
		db, err := deployment.IdentifyReplica(ctx, string(dsn), c.perHost())
		if err != nil {
			continue // the primary stands in for it
		}
		if err := db.Belongs(c.topology, sh.Name); err != nil {
			at := fmt.Sprintf("%s.replicas[%d]", path, i)
			return c.next.At(at, fmt.Errorf("%s is no standby of shard %s: %w", at, sh.Name, err))
		}
	}
	return nil
}

// database checks one connection string. It returns its deployment.Database.Instance; empty if the server is down.
func (c connectionCheck) database(ctx context.Context, w way) (instance string, err error) {
	moved := config.DSN(w.dsn).Bare() != config.DSN(w.former).Bare()
	db, failure := w.identify(ctx, w.dsn, c.perHost())
	if failure == nil && !moved {
		return db.Instance, nil
	}
	if failure == nil {
		if err := db.Belongs(c.topology, w.shard); err != nil {
			return "", c.next.At(w.path, fmt.Errorf("%s is wrong: %w", w.path, err))
		}
	}
	unusable := c.next.At(w.path, fmt.Errorf("%s does not work, so the former one stays%s%w", w.path, serverSays, failure))
	// The former string would read the same renewed files, so its failure would not show that the server is down.
	if failure != nil && (moved || w.dsn == w.former && slices.Contains(c.changed, w.path)) {
		return "", unusable
	}
	switch former, err := w.identify(ctx, w.former, c.perHost()); {
	case err != nil, former.Belongs(c.topology, w.shard) != nil:
		return db.Instance, ctx.Err()
	case failure != nil:
		return "", unusable
	case former.Instance != db.Instance:
		return "", c.next.At(w.path, fmt.Errorf("%s leads to a copy of the database that is in use, which still takes "+
			"writes: stop that one first", w.path))
	}
	return db.Instance, nil
}

func (c connectionCheck) cache(ctx context.Context, server topology.Cache) error {
	server.RunID = "" // any process at that address shows whether the login works
	ping := func(a *deployment.Access, server topology.Cache) error {
		ctx, cancel := context.WithTimeout(ctx, max(checkPatience, c.next.Limits.ConnectTimeout))
		defer cancel()
		client := c.servers.Open(serverConfig(a, server), checkPatience)
		defer client.Close()
		return client.Time(ctx).Err() // unlike PING, every ACL that ringside works with allows it
	}
	path, target := "default_cache", server
	if i := slices.IndexFunc(c.next.Caches, func(listed config.Cache) bool { return listed.Name == server.Name }); i >= 0 {
		if path = fmt.Sprintf("caches[%d]", i); slices.Contains(c.changed, path+".addr") {
			target.Addr = cmp.Or(c.next.Caches[i].Addr, server.Addr)
		}
	}
	failure := ping(c.access, target)
	if failure == nil || ping(c.formerAccess, server) != nil {
		return ctx.Err()
	}
	return c.next.At(path, fmt.Errorf("the new login or certificate of cache server %s does not work, so the former "+
		"one stays%s%w", server.Name, serverSays, failure))
}
