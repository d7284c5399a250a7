package sql

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpg"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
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

var keyspaces = []string{
	`{ name: user, pattern: "user:{id:int}", table: users, value: name, ttl: 10m, negative_ttl: 10m }`,
	`{ name: order, pattern: "order:{tenant}:{id:int}", shard_by: tenant, table: orders, value: item, ttl: 10m }`,
	`{ name: note, pattern: "note:{id:int}", table: notes, sharded: false, value: body, ttl: 10m }`,
}

// A plan describes a cluster. The zero value has one sidecar and one shard.
type plan struct {
	sidecars       int
	shards         int               // each is a server of its own; the first is the home shard and has the catalog
	spares         int               // further servers with the same roles and tables, for `shard add`
	replicas       bool              // each shard has a standby, and postgres.replica_reads is on
	maxConnections int               // of each shard; default 40
	schema         string            // more SQL that app runs on every server before the first start
	sharded        map[string]string // more tables to shard: the column by table
	keyspaces      []string          // more keyspaces, each as "{ name: ... }"
	settings       map[string]string // of the servers
	queryWait      string            // default 60s, so that a busy machine does not look like overload
	viewTTL        string            // default 500ms
	defaultLimits  bool              // leaves view_ttl, limits and query_wait at the program's defaults
	limits         rig.Limits        // exceptions to defaultLimits
	endpoint       []string          // more pairs of `postgres:`, such as "max_clients: 3"
	config         string            // more lines of the configuration, such as "invalidation: off"
	tap            rig.Tap           // if set, the sidecars reach each shard and cache server through a relay with it
}

// withSettingsOfInit returns the plan with what `ringside init --sql` writes for a server of 100 connections.
func (p plan) withSettingsOfInit() plan {
	p.defaultLimits = true
	p.maxConnections = 79
	p.endpoint = slices.Concat(p.endpoint, []string{"query_wait: 60s", "lock_wait: 3s", "result_ttl: 6h"})
	return p
}

// A cluster is one test's handle of running servers and sidecars, which several tests may share.
type cluster struct {
	testing.TB
	*rig.Cluster
	shards []*localcluster.Shard // s1, s2 and so on; the spares are the last
	caches []*realredis.Server

	everyForm bool // a routingTest first tries the other forms of each statement
}

// Log hides the field of rig.Cluster, so that a cluster is a testing.TB.
func (c *cluster) Log(args ...any) { c.TB.Log(args...) }

// handle returns the cluster for another test.
func (c *cluster) handle(t testing.TB) *cluster {
	return &cluster{TB: t, Cluster: c.For(t), shards: c.shards, caches: c.caches}
}

// start returns a cluster for one test, which may move its rows, and stop or kill its parts.
func start(t testing.TB, p plan) *cluster {
	t.Helper()
	if saved := p.saved(); saved != nil {
		return saved(t).copy(t, p).startSidecars(p, map[string][]string{})
	}
	return install(t, p)
}

// install is start on new servers.
func install(t testing.TB, p plan) *cluster {
	t.Helper()
	return startServers(t, p, 2).startSidecars(p, map[string][]string{"id": {"users"}, "tenant": {"orders"}})
}

// startSidecars also shards the plan's tables, and those of byColumn.
func (c *cluster) startSidecars(p plan, byColumn map[string][]string) *cluster {
	c.Helper()
	c.Add().MustStart()
	for _, table := range slices.Sorted(maps.Keys(p.sharded)) {
		byColumn[p.sharded[table]] = append(byColumn[p.sharded[table]], table)
	}
	for _, column := range slices.Sorted(maps.Keys(byColumn)) {
		c.First().MustRun(append([]string{"table", "shard", "--wait", "--by", column}, byColumn[column]...)...)
	}
	for len(c.Sidecars) < p.sidecars { // these start with the final topology
		c.Add().MustStart()
	}
	return c
}

// startServers returns a cluster without sidecars. Each shard needs a server of its own, since the names of the roles
// and the database are fixed.
func startServers(t testing.TB, p plan, caches int) *cluster {
	t.Helper()
	return startBeside(t, p, caches, nil)
}

func (p plan) serverSettings() map[string]string {
	settings := map[string]string{"max_prepared_transactions": "40"}
	maps.Copy(settings, p.settings)
	return settings
}

// startBeside is startServers for a cluster whose first shards are running.
func startBeside(t testing.TB, p plan, caches int, servers []*realpg.Server) *cluster {
	t.Helper()
	c, config, shards := &cluster{TB: t}, p.withoutServers(), max(p.shards, 1)
	for len(servers) < shards+p.spares {
		server := rig.OwnPostgres(t, p.serverSettings())
		servers = append(servers, server)
		admin := connect(t, server.DSN())
		admin.exec(roles + "; set role app;" + tables + ";" + p.schema)
		admin.close()
	}
	for i, server := range servers {
		c.shards = append(c.shards, &localcluster.Shard{Name: fmt.Sprint("s", i+1), Server: server})
	}
	for _, shard := range c.shards[:shards] {
		path := shard.DSN()
		if p.tap != nil {
			_, path = rig.RelayDSN(t, path, p.tap)
		}
		entry := rig.Shard{DSN: path, MaxConnections: cmp.Or(p.maxConnections, 40)}
		if p.replicas {
			shard.Replica = shard.Standby(t)
			entry.Keys = []string{fmt.Sprintf("replicas: [%q]", shard.Replica.DSN())}
		}
		config.Shards = append(config.Shards, entry)
	}
	config.Catalog = config.Shards[0].DSN
	for range caches {
		server := rig.Redis(t)
		addr := server.Addr()
		if p.tap != nil {
			addr = rig.NewRelay(t, addr, p.tap).Addr()
		}
		c.caches = append(c.caches, server)
		config.Caches = append(config.Caches, rig.Cache{Addr: addr})
	}
	c.Cluster = rig.NewCluster(t, config)
	return c
}

// withoutServers returns the sidecars' configuration. The list of users is the first of its SQL.
func (p plan) withoutServers() rig.Plan {
	users := "users:" + userEntry("app") + userEntry("other") + userEntry("batch", "pool_mode: session")
	config := rig.Plan{
		Keyspaces: slices.Concat(keyspaces, p.keyspaces),
		SQL:       append([]string{users, "database: app"}, p.endpoint...),
		Config:    p.config,
		Limits:    p.limits,
	}
	if p.replicas {
		config.SQL = append(config.SQL, "replica_reads: true")
	}
	if !p.defaultLimits {
		config.Limits = rig.Patient()
		config.SQL = append(config.SQL, "query_wait: "+cmp.Or(p.queryWait, "60s"))
		config.Config += "\nview_ttl: " + cmp.Or(p.viewTTL, "500ms")
	}
	return config
}

// userEntry is an item of postgres.users.
func userEntry(name string, more ...string) string {
	return "\n    - { " + strings.Join(append([]string{"name: " + name, "password: " + password}, more...), ", ") + " }"
}

// admin runs statements on a shard as a superuser, in a new session, since the shard may have been restarted.
func (c *cluster) admin(shard int, sql string) string {
	c.Helper()
	session := connect(c, c.direct(shard, "postgres"))
	defer session.close()
	return session.exec(sql)
}

// postgresTool returns the path of psql, pgbench or pg_dump in the servers' version.
func (c *cluster) postgresTool(name string) string {
	c.Helper()
	return c.shards[0].Program(c, name)
}

// endpoint is the DSN of the first sidecar, for app.
func (c *cluster) endpoint() string { return dsn(c.First().Postgres, "app", "app") }

// direct is the DSN of a shard itself, counted from 0. The role ringside is a superuser there.
func (c *cluster) direct(shard int, user string) string {
	return dsn(fmt.Sprintf("127.0.0.1:%d", c.shards[shard].Port()), user, "app")
}

// dsn ends with a parameter, so a test can append "&name=value". An endpoint has the databases "app", "app/s2" and
// "pgbouncer".
func dsn(addr, user, database string) string {
	return fmt.Sprintf("postgres://%s:%s@%s/%s?sslmode=disable", user, password, addr, url.PathEscape(database))
}

// keysOn returns n ids, from one on, whose rows of users are on a shard, counted from 0. They are shard keys of every
// other sharded table too.
func (c *cluster) keysOn(shard int, from int64, n int) (ids []int64) {
	c.Helper()
	admin := connect(c, c.direct(shard, "ringside"))
	defer admin.close()
	rig.Must(c, admin.QueryRow(c.Context(), `select array(select i from generate_series($1::int8, $1 + 1000 * $2::int) i
		where (select state from ringside.ownership where vnode = ringside.vnode(i::text)) = 'owned' limit $2)`,
		from, n).Scan(&ids))
	if len(ids) < n {
		c.Fatalf("%s owns %d of the ids from %d on, want %d", c.shards[shard].Name, len(ids), from, n)
	}
	return ids
}
