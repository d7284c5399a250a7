package servers

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A plan is what the configuration files of a cluster have in common.
type plan struct {
	caches []string // the addresses of c1, c2 and so on
	// modes is plain_keys of single servers, by their names.
	modes map[string]string
	// catalog and shard are connection strings; both are empty in a cluster without rows.
	catalog, shard string
	// label is gossip.cluster; empty: the default.
	label string
	// limits are lines of the section limits; extra are lines at the top level.
	limits []string
	extra  string
	// defaultLimits leaves view_ttl and limits at the program's defaults.
	defaultLimits bool
}

func (p plan) atDefaultLimits() plan {
	p.defaultLimits = true
	return p
}

// planOf is the plan of a cluster without rows on these servers.
func planOf(servers ...*server) (p plan) {
	for _, s := range servers {
		p.caches = append(p.caches, s.addr)
	}
	return p
}

// shardLimits keep a busy machine from looking like a shard that is down. What concerns cache servers has its default.
var shardLimits = []string{"shard_queue_wait: 2s", "shard_connect_timeout: 10s", "shard_read_timeout: 3s"}

func (p plan) yaml() string {
	var b strings.Builder
	if !p.defaultLimits {
		fmt.Fprintf(&b, "view_ttl: 200ms\nlimits: { %s }\n", strings.Join(slices.Concat(shardLimits, p.limits), ", "))
	}
	b.WriteString("caches:\n")
	for i, addr := range p.caches {
		name := fmt.Sprintf("c%d", i+1)
		fmt.Fprintf(&b, "  - name: %s\n    addr: %q\n", name, addr)
		if mode := p.modes[name]; mode != "" {
			fmt.Fprintf(&b, "    plain_keys: %s\n", mode)
		}
	}
	if p.catalog != "" {
		fmt.Fprintf(&b, "catalog: { dsn: %q }\n", p.catalog)
		fmt.Fprintf(&b, "shards: [{ name: s1, dsn: %q, max_connections: 8 }]\n", p.shard)
		b.WriteString(`keyspaces: [{ name: user, pattern: "user:{id:int}", table: users, ttl: 10m }]` + "\n")
	}
	return b.String() + p.extra + "\n"
}

// A cluster is a group of sidecars with one plan.
type cluster struct {
	r *fixture
	plan
	prefix   string // of its sidecars' names
	sidecars []*sidecar
}

// newCluster starts nothing. A test with several clusters gives each a prefix of its own.
func (r *fixture) newCluster(prefix string, p plan) *cluster {
	return &cluster{r: r, plan: p, prefix: prefix}
}

// start starts a cluster, and returns when its sidecars agree and use all cache servers.
func (r *fixture) start(p plan, sidecars int) *cluster {
	r.Helper()
	c := r.newCluster("a", p)
	for range sidecars {
		c.add().start()
	}
	c.awaitWell()
	return c
}

// first is the sidecar that a test asks when any would do.
func (c *cluster) first() *sidecar { return c.sidecars[0] }

func (c *cluster) stop() {
	c.r.Helper()
	for _, s := range c.sidecars {
		s.stop()
	}
}

// startTogether launches all sidecars before it waits for one.
func (c *cluster) startTogether() {
	c.r.Helper()
	for _, s := range c.sidecars {
		s.launch()
	}
	for _, s := range c.sidecars {
		s.awaitReady()
	}
}

// await waits until check accepts what each sidecar says, and all have one topology.
func (c *cluster) await(check func(p progress) error) {
	c.r.Helper()
	c.r.eventually(func() error {
		seen := map[string]bool{}
		for _, s := range c.sidecars {
			p, err := s.progress()
			if err == nil {
				err = check(p)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			seen[fmt.Sprintf("%s/%d", p.Cluster, p.Epoch)] = true
		}
		if len(seen) > 1 {
			return fmt.Errorf("the sidecars have the topologies %v", slices.Sorted(maps.Keys(seen)))
		}
		return nil
	})
}

// awaitWell waits until all cache servers are active and well, and no sidecar knows of a problem. It does not wait for
// the end of a change, which only forgets what the change has replaced.
func (c *cluster) awaitWell() {
	c.r.Helper()
	c.await(func(p progress) error {
		unwell := func(s serverProgress) bool { return s.State != "active" || !s.Well || len(s.Votes) > 0 }
		if p.Cluster == "" || len(p.Problems) > 0 || slices.ContainsFunc(p.Servers, unwell) {
			return fmt.Errorf("not well: %+v", p)
		}
		return nil
	})
}

// awaitNoChange waits for the end of a change: the ring cannot change again before.
func (c *cluster) awaitNoChange() {
	c.r.Helper()
	c.await(func(p progress) error {
		if p.Changing {
			return fmt.Errorf("a change is under way: %s", p.Summary)
		}
		return nil
	})
}

// awaitState waits until a cache server has a state on all sidecars.
func (c *cluster) awaitState(name, state string) {
	c.r.Helper()
	c.await(func(p progress) error {
		if s := p.server(name); s.State != state {
			return fmt.Errorf("%s is not %s: %+v", name, state, s)
		}
		return nil
	})
}

// awaitMode waits until the mode that counts for a cache server is keep or disposable on all sidecars.
func (c *cluster) awaitMode(name, mode string) {
	c.r.Helper()
	for _, s := range c.sidecars {
		c.r.eventually(func() error {
			if got := s.node(name).PlainKeys; got != mode {
				return fmt.Errorf("%s shows %s as %s, want %s", s.name, name, got, mode)
			}
			return nil
		})
	}
}
