package sql

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"ringside/internal/childproc"
	"ringside/internal/localcluster"
	"ringside/shard"
)

const (
	outageRows  = 20_000
	outageBatch = 1000 // the most that one statement can change without a flush
	outageStep  = 400  // every so many rows are read
)

// An outageCluster has one shard, one sidecar and the default limits. Its write-ahead log is not followed, so only the
// writers and the generations keep the cache fresh.
type outageCluster struct {
	*cluster
	app, shard *client
}

// startForOutage starts a cluster with so many cache servers. Its users are named v0, and some are cached.
func startForOutage(t *testing.T, caches int) *outageCluster {
	s := &servers{plan: plan{
		schema: fmt.Sprintf("insert into users select i, 'v0' from generate_series(1, %d) i", outageRows),
	}}
	t.Cleanup(func() { must(t, s.stop()) })
	o := localcluster.Options{Binary: program(t), Caches: caches, Shards: 1, Sidecars: 1, CachesOnly: true}
	s.startShard(t)
	eventually(t, func() (err error) { // other test packages may hold all blocks of ports for a while
		o.BasePort, s.ports, err = localcluster.ReserveBase(o)
		return err
	})
	port, err := childproc.FreePort()
	must(t, err)
	s.local, err = localcluster.StartServers(t.Context(), o)
	must(t, err)
	process := s.local.NewSidecar("a1", 1)
	s.local.Sidecars, s.endpoints = append(s.local.Sidecars, process), []string{fmt.Sprintf("127.0.0.1:%d", port)}
	process.Extra = fmt.Sprintf(`catalog: { dsn: %[1]q }
shards: [{ name: s1, dsn: %[1]q }]
keyspaces: [{ name: user, pattern: "user:{id:int}", table: users, value: name, ttl: 10m, sql_reads: cached }]
invalidation: off
postgres: { listen: %q, database: app, users: [{ name: app, password: %s }] }
`, s.shards[0].DSN(), s.endpoints[0], password)
	must(t, process.Start(t.Context()))
	c := &outageCluster{cluster: s.handle(t)}
	c.app, c.shard = connect(t, c.endpoint()), connect(t, c.direct(0, "ringside"))
	c.awaitCached(s.local.Caches[0].Port(), "v0")
	return c
}

// onCache runs a command on the cache server at a port.
func (c *outageCluster) onCache(port int, command ...string) string {
	c.Helper()
	return tool{}.run(c, append([]string{"redis-cli", "-p", fmt.Sprint(port)}, command...)...).succeeded(c)
}

// awaitCached reads users until the cache server at a port has a copy with the given name. No read may be stale.
func (c *outageCluster) awaitCached(port int, name string) {
	c.Helper()
	const find = `for _, key in ipairs(redis.call('keys', '*user:*')) do
		if string.find(redis.call('get', key), ARGV[1], 1, true) then return 'cached' end
	end`
	eventually(c, func() error {
		c.wantNames(name)
		return differ("a user named "+name, strings.TrimSpace(c.onCache(port, "EVAL", find, "0", name)), "cached")
	})
	c.wantNames(name)
}

// wantNames reads users by both ports.
func (c *outageCluster) wantNames(name string) {
	c.Helper()
	for id := outageStep; id <= outageRows; id += outageStep {
		c.first().wantGet(fmt.Sprint("user:", id), name)
		c.app.want(name, "select name from users where id = $1", id)
	}
}

// update renames all users by SQL, five batches at a time.
func (c *outageCluster) update(name string) {
	c.Helper()
	const writers = 5
	var all errgroup.Group
	for w := range writers {
		app := connect(c, c.endpoint())
		all.Go(func() (err error) {
			for from := w * outageBatch; from < outageRows && err == nil; from += writers * outageBatch {
				_, err = app.try("update users set name = $1 where id > $2 and id <= $3", name, from, from+outageBatch)
			}
			return err
		})
	}
	must(c, all.Wait())
}

// set renames every step-th user by the Redis port.
func (c *outageCluster) set(name string, step int) error {
	var all errgroup.Group
	all.SetLimit(6)
	for id := step; id <= outageRows; id += step {
		key := fmt.Sprint("user:", id)
		all.Go(func() error { return differ("SET "+key, c.first().try("SET", key, name), "OK") })
	}
	return all.Wait()
}

// awaitStatus waits until `ringside status` has the words so many times.
func (c *outageCluster) awaitStatus(times int, words string) {
	c.Helper()
	eventually(c, func() error {
		if got := fmt.Sprint(c.first().run("status")); strings.Count(got, words) < times {
			return fmt.Errorf("status does not say %q %d times: %s", words, times, got)
		}
		return nil
	})
}

// awaitShardSettled waits until the shard has carried out the latest topology, and has an empty outbox.
func (c *outageCluster) awaitShardSettled() {
	c.Helper()
	c.shard.await("settled", `select 'settled' from ringside.view join ringside.catalog using (epoch)
		where phase = $1 and not exists (select from ringside.outbox)`, int(shard.Done))
}

var outboxWriteCount = regexp.MustCompile(`(?m)^ringside_cache_writes_remembered_total (\d+)$`)

// wantNoWaits fails if any of the writes needs the outbox, as one does that has a copy on a server that is away.
func (c *outageCluster) wantNoWaits(writes func()) {
	c.Helper()
	count := func() string { return outboxWriteCount.FindStringSubmatch(c.first().page("/metrics"))[1] }
	c.awaitShardSettled()
	before := count()
	writes()
	must(c, differ("writes that have waited for the cache", count(), before))
}
