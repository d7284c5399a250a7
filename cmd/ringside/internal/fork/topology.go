package fork

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/durability"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// chooseID returns the new cluster's id. It is the same each time that a copy is refreshed, so that the cache servers'
// markers and the other sidecars' data_dir stay valid. saved may be nil. Pure.
func chooseID(cfg *config.Config, copied *deployment.CopyError, saved *topology.Topology) string {
	original := copied.Topology.ID()
	if saved != nil && saved.ID() != "" && saved.ID() != original {
		if slices.ContainsFunc(copied.Caches, func(s deployment.CacheState) bool { return s.Marker.Cluster == saved.ID() }) {
			return saved.ID()
		}
	}
	parts := []string{original, deployment.Location(cfg.Catalog.DSN), cfg.Gossip.Cluster}
	for _, c := range cfg.Caches {
		parts = append(parts, c.Addr)
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return fmt.Sprintf("%x", sum[:8])
}

// foundCaches returns the content of a first topology that has only the file's cache servers.
func (p *Plan) foundCaches(ctx context.Context, cluster topology.Identity) (none topology.Content, err error) {
	cfg := p.d.Config
	caches := make([]topology.Cache, len(cfg.Caches))
	for i, listed := range cfg.Caches {
		if caches[i], err = p.admit(ctx, cluster, listed, p.Copy.Caches[i]); err != nil {
			return none, fmt.Errorf("cache server %s: %w", listed.Name, err)
		}
		sameProcess := func(s deployment.CacheState) bool { return s.RunID == p.Copy.Caches[i].RunID }
		if j := slices.IndexFunc(p.Copy.Caches, sameProcess); j < i {
			return none, fmt.Errorf("cache servers %s and %s are one server: list it once", caches[j].Name, listed.Name)
		}
	}
	t, err := topology.FoundAs(cluster, caches, nil, deployment.ListedDatabases(cfg), false)
	if err != nil {
		return none, err
	}
	c := t.Content()
	for i, s := range p.Copy.Caches {
		placed := s.Marker.Cluster == cluster.ID && !t.OtherRing(s.Marker)
		if len(caches) > 1 && caches[i].Kept == topology.CameWithKeys && !placed {
			c.Unadopted = true
			p.Notes = append(p.Notes, "the cache servers have keys already: run `ringside cache adopt` after the start")
			break
		}
	}
	return c, nil
}

// admit returns the record of a server. It names no process if the sidecars have to judge the server first.
func (p *Plan) admit(
	ctx context.Context, cluster topology.Identity, listed config.Cache, s deployment.CacheState,
) (topology.Cache, error) {
	c := topology.Cache{
		Name: listed.Name, Addr: s.Addr, Weight: uint32(listed.Weight),
		PlainKeys: topology.Mode(p.d.Config.PlainKeysOf(listed.Name)),
	}
	if err := errors.Join(s.Err, p.Copy.CheckCache(s)); err != nil {
		return c, err
	}
	switch foreign := s.Marker.Epoch > 0 && (s.Marker.Cluster != cluster.ID || s.Marker.Server != c.Name); {
	case len(s.Onlookers) > 0:
		return c, errors.New("sidecars are connected: stop them if they are the copy's, or else name another server")
	case foreign:
		p.Notes = append(p.Notes, fmt.Sprintf("cache server %s has the marker of another cluster: if it is the right "+
			"server, run `ringside cache claim %[1]s` after the start", c.Name))
		return c, nil
	case s.Unfit != "", s.Replica:
		return c, nil
	}
	client := p.d.Cache(c.Name, c.Addr, 0)
	defer client.Close()
	c.RunID, c.ReplID, c.Kept = s.RunID, s.ReplID, handover.KeepReasonOf(s.Facts)
	keys, err := cache.CountKeys(ctx, client)
	switch {
	case keys > 0:
		c.Kept = topology.CameWithKeys
	case c.Kept == "":
		snapshots, _ := durability.SnapshotsOf(ctx, client) // a server that fails now has not said, and is kept
		c.Kept = topology.KeepReason(snapshots)
	}
	return c, err
}

// combine adds to c, the result of foundCaches, what the original's topology says of rows. Nothing that was cached
// before epoch counts in the result. Pure.
func combine(cfg *config.Config, original *topology.Topology, c topology.Content, epoch uint64) (*topology.Topology, error) {
	rows := original.Content()
	c.Epoch, c.Appointed, c.Flush = epoch, topology.Same(epoch), topology.Same(epoch)
	c.Shards, c.ShardMap, c.Overrides, c.Home = rows.Shards, rows.ShardMap, rows.Overrides, original.Home()
	c.Tables, c.PerShard, c.Results, c.Near = rows.Tables, rows.PerShard, rows.Results, rows.Near
	isShard := func(sh config.Shard) bool { return original.ShardIndex(sh.Name) >= 0 }
	if i := slices.IndexFunc(cfg.Shards, isShard); i >= 0 && original.Format() == topology.Format1 {
		c.Home = cfg.Shards[i].Name // as in `ringside cluster upgrade`
	}
	for i := range c.Shards {
		sh := &c.Shards[i]
		listed := cfg.Shard(sh.Name)
		sh.DSN, sh.DirectDSN, sh.MaxConnections = listed.DSN.Bare(), listed.DirectDSN.Bare(), listed.MaxConnections
	}
	for i := range c.Caches {
		if c.Caches[i].RunID != "" {
			c.Caches[i].Gen = epoch
		}
	}
	for i := range c.Tables {
		if c.Tables[i].Kind.OnHome() {
			c.Tables[i].Flush = epoch
		}
	}
	return topology.New(c)
}
