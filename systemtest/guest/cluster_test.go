package guest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/localcluster"
	"ringside/internal/realpg"
	"ringside/internal/rig"
)

// waitLimit bounds every wait. Only a failing test reaches it, however busy the machine is.
const waitLimit = 90 * time.Second

// A plan describes a cluster. The zero value has one sidecar, one shard and no table.
type plan struct {
	schema    string   // SQL that the owner runs in every database before the first start
	keyspaces []string // as keyspace makes them
	sidecars  int      // at most 5
	shards    int      // in the first topology; the first one holds the catalog too
	spares    int      // further databases, for `shard add`
	// ownServer is for a test that stops or configures the server, or keeps a writing transaction open: no replication
	// slot can be made in any database of a server while such a transaction lasts.
	ownServer bool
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

// A cluster is what one test owns. A change of its plan, or of a database's listed, counts from a sidecar's next start
// or reload.
type cluster struct {
	testing.TB
	plan      plan
	server    *realpg.Server
	databases []*database // s1, s2 and so on; the spares are the last
	sidecars  []*sidecar  // a1, a2 and so on
}

// lookAtSources keeps go test from reusing a result after the program has changed. It counts only while tests run.
var lookAtSources = sync.OnceValue(func() error { return localcluster.LookAtSources(moduleRoot) })

// start returns a cluster whose sidecars are ready.
func start(t testing.TB, p plan) *cluster {
	t.Helper()
	c := prepare(t, p)
	for _, s := range c.sidecars {
		s.start()
	}
	return c
}

// prepare returns a cluster whose servers run and have the schema. No sidecar has started yet.
func prepare(t testing.TB, p plan) *cluster {
	t.Helper()
	p.sidecars, p.shards = max(p.sidecars, 1), max(p.shards, 1)
	c := &cluster{TB: t, plan: p}
	c.must(lookAtSources())
	if p.ownServer {
		c.server = rig.OwnPostgres(t, p.settings)
	} else {
		c.server = rig.Postgres(t)
	}
	for range p.shards + p.spares {
		c.addDatabase().exec(p.schema)
	}
	local := c.startCacheServer()
	for i := 1; i <= p.sidecars; i++ {
		process := local.NewSidecar(fmt.Sprintf("a%d", i), i)
		local.Sidecars = append(local.Sidecars, process)
		c.sidecars = append(c.sidecars, newSidecar(c, process, local.Token))
	}
	return c
}

// startCacheServer starts a local cluster without shards, since the rig brings its own.
func (c *cluster) startCacheServer() *localcluster.Cluster {
	c.Helper()
	o := localcluster.Options{Binary: binary, Caches: 1, Shards: 1, Sidecars: 1, CachesOnly: true}
	var reservation io.Closer
	c.eventually(func() (err error) { // other test packages may hold all blocks of ports for a while
		o.BasePort, reservation, err = localcluster.ReserveBase(o)
		return err
	})
	c.Cleanup(func() { _ = reservation.Close() }) // it has accepted nothing
	local, err := localcluster.StartServers(c.Context(), o)
	c.must(err)
	c.Cleanup(func() {
		if err := local.Stop(); err != nil {
			c.Error(err)
		}
	})
	return local
}

// config is the part of a sidecar's file that localcluster leaves to the rig. Its limits keep a busy machine from
// looking like a server that is down.
func (c *cluster) config() string {
	var shards []string
	for _, d := range c.shards() {
		budget := cmp.Or(c.plan.maxConnections, 16)
		shards = append(shards, fmt.Sprintf("{ name: %s, max_connections: %d, %s }", d.shard, budget, d.listed))
	}
	return fmt.Sprintf(`catalog: { dsn: %q }
shards: [%s]
keyspaces: [%s]
view_ttl: %s
limits:
  { shard_queue_wait: 2s, shard_connect_timeout: 10s, shard_read_timeout: 3s,
    connect_timeout: 5s, cache_down_after: 20s }
%s
`, c.databases[0].DSN, strings.Join(shards, ", "), strings.Join(c.plan.keyspaces, ", "),
		cmp.Or(c.plan.viewTTL, "200ms"), c.plan.config)
}

// shards are the databases of the first topology.
func (c *cluster) shards() []*database { return c.databases[:c.plan.shards] }

// first is the sidecar that a test asks when any would do.
func (c *cluster) first() *sidecar { return c.sidecars[0] }

// reload makes every sidecar take over the present plan.
func (c *cluster) reload() {
	c.Helper()
	for _, s := range c.sidecars {
		if !s.reload() {
			c.Fatalf("%s has refused its new configuration", s.Name)
		}
	}
}

// awaitFollowing waits until every sidecar trusts the invalidation of every shard, and so caches for the whole ttl.
func (c *cluster) awaitFollowing() {
	c.Helper()
	for _, s := range c.sidecars {
		c.eventually(s.following)
	}
}

// awaitMembers waits until gossip has joined all sidecars. A sidecar is ready before that.
func (c *cluster) awaitMembers() {
	c.Helper()
	type member struct{ Name, State string }
	for _, s := range c.sidecars {
		c.eventually(func() error {
			members := decode[struct{ Members []member }](c, s.mustRun("nodes", "--json")).Members
			for _, peer := range c.sidecars {
				if !slices.Contains(members, member{peer.Name, "alive"}) {
					return fmt.Errorf("%s does not see %s alive: %v", s.Name, peer.Name, members)
				}
			}
			return nil
		})
	}
}

func (c *cluster) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// eventually repeats check until it returns nil. At the limit the test fails with the last error.
func (c *cluster) eventually(check func() error) {
	c.Helper()
	limit := time.After(waitLimit)
	for err := check(); err != nil; err = check() {
		select {
		case <-limit:
			c.Fatalf("still after %v: %v", waitLimit, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// repeat runs each step again and again on a goroutine of its own, until the test calls stop, or ends.
func (c *cluster) repeat(pause time.Duration, steps ...func()) (stop func()) {
	stopped, cancel := context.WithCancel(c.Context())
	var group sync.WaitGroup
	for _, step := range steps {
		group.Go(func() {
			for ; stopped.Err() == nil; time.Sleep(pause) {
				step()
			}
		})
	}
	stop = func() {
		cancel()
		group.Wait()
	}
	c.Cleanup(stop)
	return stop
}
