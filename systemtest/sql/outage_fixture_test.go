package sql

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
	"ringside/shard"
)

const (
	outageRows  = 20_000
	outageBatch = 1000 // few enough for the outbox
	outageStep  = 400  // every so many rows are read

	outageSessions = 64 // the default of max_connections
)

// An outageCluster has one shard, one sidecar and the default limits. Its write-ahead log is not followed, so only the
// writers and the generations keep the cache fresh.
type outageCluster struct {
	*cluster
	app, shard *client
}

// startForOutage starts a cluster with so many cache servers. Its users are named v0, and some are cached.
func startForOutage(t *testing.T, caches int) *outageCluster {
	c := &outageCluster{cluster: startServers(t, plan{
		defaultLimits: true, maxConnections: outageSessions, config: "invalidation: off",
		schema: fmt.Sprintf("insert into users select i, 'v0' from generate_series(1, %d) i", outageRows),
	}, caches)}
	c.Plan.Keyspaces = []string{
		`{ name: user, pattern: "user:{id:int}", table: users, value: name, ttl: 10m, sql_reads: cached }`,
	}
	c.Add().MustStart()
	c.app, c.shard = connect(t, c.endpoint()), connect(t, c.direct(0, "ringside"))
	c.awaitCached(c.caches[0].Addr(), "v0")
	return c
}

// awaitCached reads users until the cache server at an address has a copy with the given name. No read may be stale.
func (c *outageCluster) awaitCached(addr, name string) {
	c.Helper()
	const find = `for _, key in ipairs(redis.call('keys', '*user:*')) do
		if string.find(redis.call('get', key), ARGV[1], 1, true) then return 'cached' end
	end`
	server := rig.DialRedis(c, addr, 0)
	rig.Eventually(c, func() error {
		c.wantNames(name)
		return differ("a user named "+name, server.Try("EVAL", find, 0, name), "cached")
	})
	c.wantNames(name)
}

// wantNames reads users by both ports.
func (c *outageCluster) wantNames(name string) {
	c.Helper()
	for id := outageStep; id <= outageRows; id += outageStep {
		c.First().Want(name, "GET", fmt.Sprint("user:", id))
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
	rig.Must(c, all.Wait())
}

// set renames every step-th user by the Redis port.
func (c *outageCluster) set(name string, step int) error {
	var all errgroup.Group
	all.SetLimit(6)
	for id := step; id <= outageRows; id += step {
		key := fmt.Sprint("user:", id)
		all.Go(func() error { return differ("SET "+key, c.First().Try("SET", key, name), "OK") })
	}
	return all.Wait()
}

// awaitStatus waits until `ringside status` has the words so many times.
func (c *outageCluster) awaitStatus(times int, words string) {
	c.Helper()
	rig.Eventually(c, func() error {
		if got := fmt.Sprint(c.First().Run("status")); strings.Count(got, words) < times {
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

// wantNoWaits fails if any of the writes needs the outbox, as one does that has a copy on a server that is away.
func (c *outageCluster) wantNoWaits(writes func()) {
	c.Helper()
	const metric = "ringside_cache_writes_remembered_total"
	if !strings.Contains(c.First().Page("/metrics"), metric) {
		c.Fatalf("there is no metric %s", metric)
	}
	count := func() string { return fmt.Sprint(c.First().Metric(metric)) }
	c.awaitShardSettled()
	before := count()
	writes()
	rig.Must(c, differ("writes that have waited for the cache", count(), before))
}
