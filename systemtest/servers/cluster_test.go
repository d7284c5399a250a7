package servers

import (
	"fmt"
	"maps"
	"slices"

	"ringside/internal/rig"
)

// planOf is the plan of a cluster without rows on these servers.
func planOf(servers ...*server) rig.Plan {
	var addrs []string
	for _, s := range servers {
		addrs = append(addrs, s.addr)
	}
	return planAt(addrs...)
}

// planAt is planOf for addresses.
func planAt(addrs ...string) rig.Plan {
	p := rig.Plan{Limits: rig.Patient()}
	for _, addr := range addrs {
		p.Caches = append(p.Caches, rig.Cache{Addr: addr})
	}
	return p
}

// impatientPlan is planOf with the default limits for cache servers, for a test of how the sidecars judge one.
func impatientPlan(servers ...*server) rig.Plan {
	p := planOf(servers...)
	p.Limits = rig.PatientShards()
	return p
}

// atDefaults leaves view_ttl and all limits at the program's defaults.
func atDefaults(p rig.Plan) rig.Plan {
	p.Limits, p.Config = nil, ""
	return p
}

// plainKeys gives a server of a plan its mode.
func plainKeys(mode string) []string { return []string{"plain_keys: " + mode} }

// A cluster is a group of sidecars with one plan.
type cluster struct {
	*rig.Cluster
	r        *fixture
	prefix   string // of its sidecars' names
	sidecars []*sidecar
}

// newCluster starts nothing. A test with several clusters gives each a prefix of its own.
func (r *fixture) newCluster(prefix string, p rig.Plan) *cluster {
	r.Helper()
	c := &cluster{Cluster: rig.NewCluster(r, p), r: r, prefix: prefix}
	r.clusters = append(r.clusters, c)
	return c
}

// start starts a cluster, and returns when its sidecars agree and use all cache servers.
func (r *fixture) start(p rig.Plan, sidecars int) *cluster {
	r.Helper()
	c := r.newCluster("a", p)
	for range sidecars {
		c.add().start()
	}
	c.AwaitMembers()
	c.awaitWell()
	return c
}

// first is the sidecar that a test asks when any would do.
func (c *cluster) first() *sidecar { return c.sidecars[0] }

func (c *cluster) stop() {
	c.r.Helper()
	for _, s := range c.sidecars {
		s.MustStop()
	}
}

// startTogether launches all sidecars before it waits for one.
func (c *cluster) startTogether() {
	c.r.Helper()
	for _, s := range c.sidecars {
		rig.Must(c.r, s.Launch())
	}
	for _, s := range c.sidecars {
		rig.Must(c.r, s.AwaitReady(c.r.Context()))
	}
}

// await waits until check accepts what each sidecar says, and all have one topology.
func (c *cluster) await(check func(p progress) error) {
	c.r.Helper()
	rig.Eventually(c.r, func() error {
		seen := map[string]bool{}
		for _, s := range c.sidecars {
			p, err := s.progress()
			if err == nil {
				err = check(p)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", s.Name, err)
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
	c.await(func(p progress) error { return equal(p.server(name).PlainKeys, mode) })
	for _, s := range c.sidecars { // a sidecar goes by its own probe before the topology has the mode
		rig.Eventually(c.r, func() error { return equal(s.node(name).PlainKeys, mode) })
	}
}
