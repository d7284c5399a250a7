package uninstall

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/keyplace"
	"ringside/internal/redisinfo"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// cacheServer is one Redis process.
type cacheServer struct {
	name, addr string
	client     *redis.Client // of database 0
	runID      string
	marker     topology.Marker
	unlisted   bool          // it refuses CLIENT LIST
	foreign    string        // the other cluster that it belongs to; empty: none
	keys       map[int]int64 // by database; planCache takes ringside's off
}

func (c *cacheServer) String() string { return "cache server " + c.name + " (" + c.addr + ")" }

// openCaches connects to the cache servers of the topology and of the configuration, and decides whose each one is.
func (s *survey) openCaches(ctx context.Context) {
	listed := func(name string) bool {
		return slices.ContainsFunc(s.d.Config.Caches, func(c config.Cache) bool { return c.Name == name })
	}
	var ring []topology.Cache
	if s.topology != nil {
		ring = s.topology.Caches
	}
	named := s.locateCaches(ctx)
	for _, c := range ring {
		c.Addr = cmp.Or(named[c.Name], c.Addr) // a failover may have come after the last sidecar had stopped
		err := s.openCache(ctx, c.Name, c.Addr)
		cure := "start it, or correct its credentials"
		if !listed(c.Name) {
			cure = "start it, or list it under caches with its credentials"
		}
		if err != nil {
			s.plan.refuse("cache server %s (%s) cannot be read (%v): %s. If it is gone for good, start a sidecar "+
				"and run `ringside cache remove %[1]s --lose-keys`", c.Name, c.Addr, err, cure)
		}
	}
	for _, c := range s.d.Config.Caches {
		inRing := func(r topology.Cache) bool { return r.Addr == c.Addr || c.Sentinel != nil && r.Name == c.Name }
		if slices.ContainsFunc(ring, inRing) {
			continue
		}
		if c.Addr = cmp.Or(c.Addr, named[c.Name]); c.Addr == "" {
			s.plan.refuse("no Sentinel names the primary of cache server %s, which is not in the ring: start them, "+
				"or take it out of the file", c.Name)
			continue
		}
		if err := s.openCache(ctx, c.Name, c.Addr); err != nil {
			s.plan.refuse("cache server %s (%s), which is not in the ring, cannot be read (%v): start it, "+
				"correct it, or take it out of the file", c.Name, c.Addr, err)
		}
	}
	s.judgeCaches()
}

// judgeCaches decides whose each open server is.
func (s *survey) judgeCaches() {
	cluster := s.identity()
	for _, c := range s.caches {
		switch m := c.marker; {
		case m.Cluster != "" && !m.Of(cluster):
			c.foreign = "cluster " + m.Cluster
		case m.Epoch > 0 && !m.Of(cluster):
			c.foreign = "a cluster of format 1"
		}
	}
}

// locateCaches returns the addresses that Sentinels name for the servers of the configuration, by name.
func (s *survey) locateCaches(ctx context.Context) map[string]string {
	named := map[string]string{}
	for _, c := range s.d.Config.Caches {
		if c.Sentinel != nil {
			found, _ := deployment.Locate(ctx, s.d.Config, c, s.d.CacheConfig(c.Name, "").TLS) // the ring may have one
			named[c.Name] = found.Addr
		}
	}
	return named
}

// openCache connects to a server and reads what it says of itself, unless it is open under another address.
func (s *survey) openCache(ctx context.Context, name, addr string) error {
	c := &cacheServer{name: name, addr: addr, client: s.d.Cache(name, addr, 0)}
	err := c.read(ctx)
	if err != nil || slices.ContainsFunc(s.caches, func(other *cacheServer) bool { return other.runID == c.runID }) {
		_ = c.client.Close() // it has only read
		return err
	}
	s.caches = append(s.caches, c)
	return nil
}

func (c *cacheServer) read(ctx context.Context) error {
	info, err := c.client.Info(ctx).Result()
	if err != nil {
		return err
	}
	c.runID, c.keys = cache.InfoField(info, "run_id"), map[int]int64{}
	databases, err := redisinfo.Databases(info)
	if err != nil {
		return err
	}
	for n, db := range databases {
		if n < topology.Databases {
			c.keys[n] = db.Keys
		}
	}
	text, err := c.client.Get(ctx, topology.MarkerName).Result()
	if err != nil && !noString(err) {
		return err
	}
	c.marker, _ = topology.ParseMarker(text) // a broken one is an application's key
	err = c.client.ClientList(ctx).Err()
	if c.unlisted = cache.IsMissing(err); c.unlisted {
		return nil
	}
	return err
}

// identity returns that of the cluster; the zero value if there is none. Without a catalog and a saved topology the
// markers tell it, as they tell a starting sidecar.
func (s *survey) identity() topology.Identity {
	if s.topology != nil {
		return s.topology.Identity()
	}
	var found topology.Identity
	for _, c := range s.caches {
		switch m := c.marker; {
		case s.catalog != nil:
		case m.Cluster != "" && m.Scope == deployment.Scope(s.d.Config):
			return m.Identity()
		case m.Cluster == "" && m.Epoch > 0:
			found.Format = topology.Format1
		}
	}
	return found
}

// planCache adds the steps of one cache server to the plan.
func (s *survey) planCache(ctx context.Context, c *cacheServer) {
	if c.foreign != "" {
		s.plan.leave("%v: it belongs to %s", c, c.foreign)
		return
	}
	var steps []Step
	for _, db := range slices.Backward(slices.Sorted(maps.Keys(c.keys))) {
		found, err := s.sweep(ctx, c, db, false)
		if db != 0 && cache.IsMissing(err) {
			continue // a server that refuses SELECT has no whole database
		}
		if err != nil {
			s.plan.refuse("%v cannot be searched (%v): its user needs the rights of a sidecar", c, err)
			return
		}
		if db == 0 { // the server's own count has the cached entries that have expired since
			c.keys[db] = found.unprefixed + found.others
		} else {
			c.keys[db] -= found.own
		}
		if found.others > 0 {
			s.plan.leave("%v: %s of yours named %s* in database %d", c, display.Count(int(found.others), "key"),
				cache.Prefix, db)
		}
		what := "the keys that hand-overs have staged in database " + strconv.Itoa(db)
		if db == 0 {
			what = "the cached rows and ringside's own keys"
		}
		if found.own > 0 {
			steps = append(steps, Step{what, func(ctx context.Context) error {
				_, err := s.sweep(ctx, c, db, true)
				return err
			}})
		}
	}
	if len(steps) == 0 {
		return
	}
	// No key has this name, so the server only checks what it checks before a deletion.
	if err := c.client.Unlink(ctx, cache.Prefix+"stage:"+rand.Text()).Err(); err != nil {
		s.plan.refuse("%v deletes no keys (%v): name the primary, and a user that may run UNLINK", c, err)
	}
	s.plan.add(c.String(), steps)
}

// locateKeys tells where the plain keys are.
func (s *survey) locateKeys() {
	var spread []string
	for _, c := range s.caches {
		var counts []string
		for _, db := range slices.Sorted(maps.Keys(c.keys)) {
			if c.keys[db] > 0 {
				counts = append(counts, fmt.Sprintf("%d in database %d", c.keys[db], db))
			}
		}
		if c.foreign != "" || len(counts) == 0 {
			continue
		}
		s.plan.tell("plain keys are on %v: %s", c, strings.Join(counts, ", "))
		if s.topology == nil || s.topology.CacheIndex(c.name) >= 0 {
			spread = append(spread, c.name)
		}
	}
	if pooled := s.topology != nil && keyplace.PoolOf(s.topology).Intact(); len(spread) > 1 && !pooled {
		s.plan.warn("the plain keys are spread over %d servers, and only ringside knows which has which. To gather "+
			"them on %s before uninstalling, start a sidecar and run `ringside cache drain NAME --wait` for %s",
			len(spread), spread[0], some(spread[1:]))
	}
	if s.topology != nil && s.topology.KeyspaceEvents != nil {
		s.plan.leave("notify-keyspace-events on the cache servers, which a client of yours has set to %q",
			*s.topology.KeyspaceEvents)
	}
}
