package sql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringside/internal/childproc"
	"ringside/internal/localcluster"
	"ringside/internal/realpg"
)

// password is that of every user of the endpoint.
const password = "sesame"

// roles are made on every shard. None is a superuser. app owns the database and its tables. batch has app's rights, and
// is in session mode. other has no rights but those of PUBLIC, and app may SET ROLE to it.
const roles = `
create role app login;
create role batch login in role app;
create role other login role app;
alter database app owner to app`

// tables are made on every shard, and are empty. users and orders are sharded, and notes is a home table.
const tables = `
create table users (id bigint primary key, name text, visits bigint not null default 0);
create table orders (tenant text, id bigint, item text, primary key (tenant, id));
create table notes (id bigint primary key, body text)`

const keyspaces = `
  - { name: user, pattern: "user:{id:int}", table: users, value: name, ttl: 10m, negative_ttl: 10m }
  - { name: order, pattern: "order:{tenant}:{id:int}", shard_by: tenant, table: orders, value: item, ttl: 10m }
  - { name: note, pattern: "note:{id:int}", table: notes, sharded: false, value: body, ttl: 10m }`

// A plan describes a cluster. The zero value has one sidecar and one shard.
type plan struct {
	sidecars       int               // at most 5
	shards         int               // each is a server of its own; the first is the home shard and has the catalog
	spares         int               // further servers with the same roles and tables, for `shard add`
	maxConnections int               // of each shard; default 40
	schema         string            // more SQL that app runs on every server before the first start
	sharded        map[string]string // more tables to shard: the column by table
	keyspaces      []string          // more keyspaces, each as "{ name: ... }"
	settings       map[string]string // of the servers
	queryWait      string            // default 60s, so that a busy machine does not look like overload
	defaultLimits  bool              // leaves view_ttl, limits and query_wait at the program's defaults
	endpoint       []string          // more pairs of `postgres:`, such as "max_clients: 3"
	config         string            // more lines of the configuration, such as "invalidation: off"
	env            []string          // more variables in the sidecars' environment
}

// A cluster is one test's handle of running servers. A change of plan counts from a sidecar's next start or reload.
type cluster struct {
	testing.TB
	*servers
	sidecars []*sidecar // a1, a2 and so on

	everyForm bool // a routingTest first tries the other forms of each statement
}

// servers are the processes of a cluster, which several tests may share.
type servers struct {
	plan      plan
	shards    []*localcluster.Shard // s1, s2 and so on; the spares are the last
	local     *localcluster.Cluster // two cache servers and the sidecars
	endpoints []string              // host:port, by sidecar
	ports     io.Closer
}

// A sharedCluster is started by the first test that asks for it, and stopped after the last.
type sharedCluster struct {
	plan    plan
	once    sync.Once
	servers *servers
	ready   bool
}

var (
	sharedOneShard  = sharedCluster{}
	sharedTwoShards = sharedCluster{plan: plan{sidecars: 2, shards: 2, config: "invalidation: off"}}
)

// oneShard returns the shared cluster of one sidecar and one shard, whose write-ahead log is followed.
func oneShard(t testing.TB) *cluster {
	t.Helper()
	return sharedOneShard.get(t)
}

// twoShards returns the shared cluster of two sidecars and two shards. It has `invalidation: off`, so only the
// endpoint's own invalidation keeps its cache fresh.
func twoShards(t testing.TB) *cluster {
	t.Helper()
	return sharedTwoShards.get(t)
}

// running are the shared clusters that TestMain has to stop.
var running struct {
	sync.Mutex
	servers []*servers
}

func (s *sharedCluster) get(t testing.TB) *cluster {
	t.Helper()
	s.once.Do(func() {
		s.servers = &servers{plan: s.plan}
		running.Lock()
		running.servers = append(running.servers, s.servers)
		running.Unlock()
		s.servers.start(t)
		s.ready = true
	})
	if !s.ready {
		t.Fatal("the shared cluster has not started: see the first test that failed")
	}
	return s.servers.handle(t)
}

func stopShared() error {
	var errs []error
	for _, s := range running.servers {
		errs = append(errs, s.stop())
	}
	return errors.Join(errs...)
}

// start returns a cluster for one test, which may move its rows, and stop or kill its parts.
func start(t testing.TB, p plan) *cluster {
	t.Helper()
	s := &servers{plan: p}
	t.Cleanup(func() { must(t, s.stop()) })
	s.start(t)
	return s.handle(t)
}

// handle gives a test its view of the servers. A sidecar that has crashed fails the test.
func (s *servers) handle(t testing.TB) *cluster {
	c := &cluster{TB: t, servers: s}
	for i, process := range s.local.Sidecars {
		c.sidecars = append(c.sidecars, newSidecar(c, process, s.endpoints[i]))
	}
	return c
}

func (s *servers) start(t testing.TB) {
	t.Helper()
	s.plan.sidecars, s.plan.shards = max(s.plan.sidecars, 1), max(s.plan.shards, 1)
	binary := program(t)
	for range s.plan.shards + s.plan.spares {
		s.startShard(t)
	}
	s.startCacheServers(t, binary)
	for i := 1; i <= s.plan.sidecars; i++ {
		port, err := childproc.FreePort()
		must(t, err)
		process := s.local.NewSidecar(fmt.Sprintf("a%d", i), i)
		s.endpoints = append(s.endpoints, fmt.Sprintf("127.0.0.1:%d", port))
		s.local.Sidecars = append(s.local.Sidecars, process)
		process.Extra = s.config(s.endpoints[i-1])
		must(t, process.Start(t.Context()))
		if i == 1 { // the later sidecars then start with the final topology
			s.shardTables(t)
		}
	}
}

func (s *servers) startShard(t testing.TB) {
	t.Helper()
	settings := map[string]string{
		"fsync": "off", "full_page_writes": "off", "shared_buffers": "32MB", "max_prepared_transactions": "40",
	}
	maps.Copy(settings, s.plan.settings)
	server, err := realpg.Start(context.Background(), realpg.Options{Settings: settings})
	must(t, err)
	shard := &localcluster.Shard{Name: fmt.Sprintf("s%d", len(s.shards)+1), Server: server}
	s.shards = append(s.shards, shard)
	admin := connect(t, shard.DSN())
	defer admin.close()
	admin.exec(roles + "; set role app;" + tables + ";" + s.plan.schema)
}

// startCacheServers starts a local cluster without shards, since the rig brings its own.
func (s *servers) startCacheServers(t testing.TB, binary string) {
	t.Helper()
	o := localcluster.Options{Binary: binary, Caches: 2, Shards: 1, Sidecars: 1, CachesOnly: true}
	o.Env = func(*localcluster.Cluster, string) []string { return s.plan.env }
	eventually(t, func() (err error) { // other test packages may hold all blocks of ports for a while
		o.BasePort, s.ports, err = localcluster.ReserveBase(o)
		return err
	})
	var err error
	s.local, err = localcluster.StartServers(context.Background(), o)
	must(t, err)
}

func (s *servers) shardTables(t testing.TB) {
	t.Helper()
	columns := map[string]string{"users": "id", "orders": "tenant"}
	maps.Copy(columns, s.plan.sharded)
	first := sidecar{Sidecar: s.local.Sidecars[0], c: &cluster{TB: t, servers: s}}
	for _, table := range slices.Sorted(maps.Keys(columns)) {
		first.mustRun("table", "shard", table, "--by", columns[table], "--wait")
	}
}

// config is the part of a sidecar's file that localcluster leaves to the rig. Its limits keep a busy machine from
// looking like a server that is down.
func (s *servers) config(listen string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "catalog: { dsn: %q }\nshards:\n", s.shards[0].DSN())
	for _, shard := range s.shards[:s.plan.shards] {
		fmt.Fprintf(&b, "  - { name: %s, dsn: %q, max_connections: %d }\n",
			shard.Name, shard.DSN(), cmp.Or(s.plan.maxConnections, 40))
	}
	b.WriteString(strings.Join(append([]string{"keyspaces:" + keyspaces}, s.plan.keyspaces...), "\n  - "))
	pairs := s.plan.endpoint
	if !s.plan.defaultLimits {
		pairs = append([]string{"query_wait: " + cmp.Or(s.plan.queryWait, "60s")}, pairs...)
		b.WriteString(`
view_ttl: 500ms
limits:
  { shard_queue_wait: 2s, shard_connect_timeout: 10s, shard_read_timeout: 3s,
    connect_timeout: 10s, reply_timeout: 30s, cache_down_after: 30s }`)
	}
	fmt.Fprintf(&b, `
postgres:
  listen: %[1]q
  database: app
  users:
    - { name: app, password: %[2]s }
    - { name: other, password: %[2]s }
    - { name: batch, password: %[2]s, pool_mode: session }
  %[3]s
%[4]s
`, listen, password, strings.Join(pairs, "\n  "), s.plan.config)
	return b.String()
}

func (s *servers) stop() error {
	var errs []error
	if s.local != nil {
		errs = append(errs, s.local.Stop())
	}
	for _, shard := range s.shards {
		errs = append(errs, shard.Stop())
	}
	if s.ports != nil {
		errs = append(errs, s.ports.Close())
	}
	return errors.Join(errs...)
}

// first is the sidecar that a test asks when any would do.
func (c *cluster) first() *sidecar { return c.sidecars[0] }

// endpoint is the DSN of the first sidecar, for app.
func (c *cluster) endpoint() string { return c.first().dsn("app", "app") }

// direct is the DSN of a shard itself, counted from 0. The role ringside is a superuser there.
func (c *cluster) direct(shard int, user string) string {
	return dsn(fmt.Sprintf("127.0.0.1:%d", c.shards[shard].Port()), user, "app")
}

// dsn ends with a parameter, so a test can append "&name=value".
func dsn(addr, user, database string) string {
	return fmt.Sprintf("postgres://%s:%s@%s/%s?sslmode=disable", user, password, addr, database)
}

// keysOn returns n ids, from one on, whose rows of users are on a shard, counted from 0. They are shard keys of every
// other sharded table too.
func (c *cluster) keysOn(shard int, from int64, n int) (ids []int64) {
	c.Helper()
	admin := connect(c, c.direct(shard, "ringside"))
	defer admin.close()
	must(c, admin.QueryRow(c.Context(), `select array(select i from generate_series($1::int8, $1 + 1000 * $2::int) i
		where (select state from ringside.ownership where vnode = ringside.vnode(i::text)) = 'owned' limit $2)`,
		from, n).Scan(&ids))
	if len(ids) < n {
		c.Fatalf("%s owns %d of the ids from %d on, want %d", c.shards[shard].Name, len(ids), from, n)
	}
	return ids
}
