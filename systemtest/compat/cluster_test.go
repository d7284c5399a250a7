package compat

import (
	"slices"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// loadedUsers is how many rows the table users has at the start.
const loadedUsers = 40

// A cluster is one test's own: cache servers c1 and c2, a spare one, and with a catalog the shards s1 and s2.
type cluster struct {
	*rig.Cluster
	catalog   bool
	format    int // of the release under test; the test uses only what that offers
	shardDSNs []string
}

// withAndWithoutCatalog runs a test for both ways in which sidecars agree on a topology.
func withAndWithoutCatalog(t *testing.T, test func(t *testing.T, catalog bool)) {
	for name, catalog := range map[string]bool{"catalog": true, "no catalog": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, catalog)
		})
	}
}

// newCluster has a release make a cluster, and returns it with its only sidecar, a1. config has further lines.
func newCluster(t *testing.T, release *build, catalog bool, config ...string) (*cluster, *rig.Sidecar) {
	t.Helper()
	return newClusterFor(t, release.release, release, catalog, config...)
}

// newClusterFor has any build make the cluster, from the configuration that a release would get.
func newClusterFor(t *testing.T, r release, b *build, catalog bool, config ...string) (*cluster, *rig.Sidecar) {
	t.Helper()
	c := &cluster{catalog: catalog, format: r.format}
	c.Cluster = rig.StartDemo(t, func(o *localcluster.Options) {
		o.Binary, o.CachesOnly = b.binary, !catalog
		o.Attached = true
		o.Caches, o.Sidecars, o.Rows = 2, 1, loadedUsers
		o.Config += "view_ttl: 200ms\n" // for quick changes of the ring
		for _, line := range config {
			o.Config += line + "\n"
		}
		if r.format >= 2 {
			o.Endpoint = &localcluster.Endpoint{Keys: map[string]string{"query_wait": "20s"}}
		}
	})
	for _, shard := range c.Shards {
		c.shardDSNs = append(c.shardDSNs, shard.DSN())
	}
	awaitServers(t, c.First())
	return c, c.First()
}

// add starts a further sidecar, with an empty data_dir.
func (c *cluster) add(t *testing.T, b *build) *rig.Sidecar {
	t.Helper()
	s := c.Add()
	c.start(t, b, s)
	return s
}

// start starts sidecars with the data_dir that they have, and returns when they are ready.
func (c *cluster) start(t *testing.T, b *build, sidecars ...*rig.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		s.Binary = b.binary
		s.MustStart()
		if b.commit != "" {
			awaitServers(t, s)
		}
	}
}

func stop(t *testing.T, sidecars ...*rig.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		s.MustStop()
	}
}

// ask runs a command of a build against a sidecar, as an operator with the token does.
func (c *cluster) ask(t *testing.T, b *build, s *rig.Sidecar, args ...string) rig.Result {
	t.Helper()
	args = slices.Concat(args, []string{"--admin", s.Admin, "--timeout", rig.Limit.String()})
	return b.run(t, []string{"RINGSIDE_TOKEN=" + c.Token}, args...)
}

// change has a sidecar make a change, and returns when the change is carried out.
func (c *cluster) change(t *testing.T, b *build, s *rig.Sidecar, args ...string) {
	t.Helper()
	c.ask(t, b, s, append(args, "--wait")...).Succeeds()
}

// addSpare is the command that lets the spare cache server join.
func (c *cluster) addSpare() []string {
	return []string{"cache", "add", c.Spares[0].Name, c.Spares[0].Addr()}
}
