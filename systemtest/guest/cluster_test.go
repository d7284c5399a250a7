package guest

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// A plan describes a cluster. The zero value has one sidecar, one shard and no table.
type plan struct {
	schema    string   // SQL that the owner runs in every database before the first start
	keyspaces []string // as keyspace makes them
	sidecars  int
	shards    int               // in the first topology; the first one holds the catalog too
	spares    int               // further databases, for `shard add`
	ownServer bool              // for a test that stops or configures the server
	settings  map[string]string // of the own server
	// withoutReplication withholds the right to read the write-ahead log from the owner.
	withoutReplication bool
	maxConnections     int    // of each shard; default 16
	viewTTL            string // default 200ms, which makes moves and ring changes quick
	config             string // further lines of the configuration
}

// keyspace is an element of plan.keyspaces; more are further pairs such as "value: name".
func keyspace(name, pattern, table string, more ...string) string {
	pairs := fmt.Sprintf("name: %s, pattern: %q, table: %s, ttl: 10m", name, pattern, table)
	return "{ " + strings.Join(append([]string{pairs}, more...), ", ") + " }"
}

// A cluster is what one test owns.
type cluster struct {
	*rig.Cluster
	t         testing.TB
	server    *realpg.Server
	databases []*database // s1, s2 and so on; the spares are the last
	sidecars  []*sidecar  // a1, a2 and so on
}

// start returns a cluster whose sidecars are ready.
func start(t testing.TB, p plan) *cluster {
	t.Helper()
	c := prepare(t, p)
	for _, s := range c.sidecars {
		s.MustStart()
	}
	return c
}

// prepare returns a cluster whose servers run and have the schema. No sidecar has started yet.
func prepare(t testing.TB, p plan) *cluster {
	t.Helper()
	p.sidecars, p.shards = max(p.sidecars, 1), max(p.shards, 1)
	c := &cluster{t: t}
	if p.ownServer {
		c.server = rig.OwnPostgres(t, p.settings)
	} else {
		c.server = rig.Postgres(t)
	}
	for i := range p.shards + p.spares {
		owned := c.server.OwnedDatabase(t, realpg.OwnedOptions{Replication: !p.withoutReplication})
		c.databases = append(c.databases, &database{Owned: owned, c: c, shard: fmt.Sprintf("s%d", i+1)})
	}
	c.exec(p.schema)
	c.Cluster = rig.NewCluster(t, rig.Plan{
		Caches: []rig.Cache{{Addr: rig.Redis(t).Addr()}}, Catalog: c.databases[0].DSN, Keyspaces: p.keyspaces,
		Limits: rig.Patient(), Config: "view_ttl: " + cmp.Or(p.viewTTL, "200ms") + "\n" + p.config,
	})
	for _, d := range c.databases[:p.shards] {
		c.Plan.Shards = append(c.Plan.Shards, rig.Shard{DSN: d.DSN, MaxConnections: p.maxConnections})
	}
	for range p.sidecars {
		c.sidecars = append(c.sidecars, &sidecar{c.Add(), c})
	}
	return c
}

// shards are the databases of the first topology.
func (c *cluster) shards() []*database { return c.databases[:len(c.Plan.Shards)] }

// first is the sidecar that a test asks when any would do.
func (c *cluster) first() *sidecar { return c.sidecars[0] }

// reload makes every sidecar take over the present plan.
func (c *cluster) reload() {
	c.t.Helper()
	for _, s := range c.sidecars {
		if !s.reload() {
			c.t.Fatalf("%s has refused its new configuration", s.Name)
		}
	}
}

// awaitFollowing waits until every sidecar trusts the invalidation of every shard, and so caches for the whole ttl.
func (c *cluster) awaitFollowing() {
	c.t.Helper()
	for _, s := range c.sidecars {
		rig.Eventually(c.t, s.following)
	}
}
