package deployment

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// labelSQL reads what Catalog.SetLabel has recorded; empty if only builds without it have served the cluster.
const labelSQL = `select coalesce(substring(
	obj_description('ringside.catalog'::regclass, 'pg_class') from '^gossip.cluster: (.*)'), '')`

const (
	// servedWait is how long running sidecars get to show that they use a database, which may just have been promoted.
	servedWait      = 5 * time.Second
	recheckInterval = 500 * time.Millisecond
)

// CheckCluster fails unless the configuration may use the servers of t, the topology in its catalog. The error is a
// *CopyError if its databases are a dump or a snapshot of that cluster's.
func (d *Deployment) CheckCluster(ctx context.Context, t *topology.Topology) error {
	return d.CheckClusterOn(ctx, t, d.lendCatalog)
}

// CheckClusterOn is CheckCluster for a caller that has a session on the catalog. It returns lend's errors as they are.
func (d *Deployment) CheckClusterOn(ctx context.Context, t *topology.Topology, lend Lender) error {
	c, err := d.compare(ctx, t, lend)
	for end := time.Now().Add(servedWait); err == nil && c.decide() == originalRuns && time.Now().Before(end); {
		_ = wait.Sleep(ctx, recheckInterval) // at the end of ctx, the last finding stands
		again, err := d.compare(ctx, t, lend)
		if err != nil {
			break
		}
		if again.settled() || again.sameProcess { // a cache server that has stopped answering refutes nothing
			c = again
		}
	}
	if err != nil {
		return err
	}
	isCopy := c.decide() != noCopy
	hasCatalog := func(sh config.Shard) bool { return sh.DSN == d.Config.Catalog.DSN }
	unrelatedShards := c.shard.name == "" && !slices.ContainsFunc(d.Config.Shards, hasCatalog)
	if !isCopy || unrelatedShards {
		if err := d.checkDescription(ctx, t, c.label); err != nil {
			return err
		}
	}
	switch {
	case isCopy:
		return &CopyError{c}
	case c.served:
		return c.checkShards(ctx)
	}
	return nil
}

// checkDescription fails if the configuration describes another cluster than t, whose gossip label is given. A sidecar
// would use t's servers in place of its own, and serve their keys and rows.
//
// A file may be outdated in any one respect: cache servers get replaced, a lost shard begins empty, and a label can be
// changed. So it takes two differences.
func (d *Deployment) checkDescription(ctx context.Context, t *topology.Topology, label string) error {
	cfg := d.Config
	if sharesShard(cfg, t) || len(cfg.Shards) == 0 && sharesCache(cfg, t) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	var differences []string
	if label != "" && label != cfg.Gossip.Cluster {
		differences = append(differences, fmt.Sprintf("its gossip.cluster is %q, not %q", label, cfg.Gossip.Cluster))
	}
	if len(cfg.Caches) > 0 && !sharesCache(cfg, t) {
		differences = append(differences, "it has none of this file's cache servers")
	}
	if len(differences) == 1 && hasOtherShards(ctx, cfg, t) {
		differences = append(differences, "none of this file's shards belongs to it")
	}
	if len(differences) < 2 {
		return nil
	}
	return fmt.Errorf("the catalog already holds %v, and this file describes another: %s. Give each cluster a catalog "+
		"of its own, such as its first shard; or, to join that cluster, list its servers",
		t.Identity(), strings.Join(differences, ", and "))
}

// SharesServer reports whether the configuration has the address of one of t's servers.
func (d *Deployment) SharesServer(t *topology.Topology) bool {
	return sharesShard(d.Config, t) || sharesCache(d.Config, t)
}

func sharesCache(cfg *config.Config, t *topology.Topology) bool {
	return slices.ContainsFunc(cfg.Caches, func(listed config.Cache) bool {
		return slices.ContainsFunc(t.Caches, func(c topology.Cache) bool {
			watched := listed.Sentinel != nil && c.Name == listed.Name && c.Sentinel.Master == listed.Sentinel.Master
			return watched || c.Addr == listed.Addr
		})
	})
}

func sharesShard(cfg *config.Config, t *topology.Topology) bool {
	return slices.ContainsFunc(cfg.Shards, func(listed config.Shard) bool {
		return slices.ContainsFunc(t.Shards, func(s topology.Shard) bool { return s.DSN == listed.DSN.Bare() })
	})
}

// hasOtherShards reports whether some of the configuration's shards answer, and none of these is of t's cluster.
func hasOtherShards(ctx context.Context, cfg *config.Config, t *topology.Topology) bool {
	answered, belongs := make([]bool, len(cfg.Shards)), make([]bool, len(cfg.Shards))
	each.Parallel(cfg.Shards, func(i int, sh config.Shard) {
		stored, err := origin.ReadTopology(ctx, string(sh.DSN))
		theirs, unreadable := topology.Identify(stored)
		answered[i], belongs[i] = err == nil, unreadable == nil && theirs.SameCluster(t.Identity())
	})
	return slices.Contains(answered, true) && !slices.Contains(belongs, true)
}
