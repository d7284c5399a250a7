package apps

import (
	"slices"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/localcluster"
)

// A setting is a way to set ringside up for a library that needs all its keys on one server.
type setting struct {
	name   string
	config string // what the sidecars' configuration has beyond the defaults
	db     int    // the whole database that such a library uses
}

var (
	defaults = setting{name: "default settings", db: 1}
	whole    = setting{name: "database 0 whole", config: "databases: [{ number: 0, server: c1 }]\n"}
)

// patient keeps a busy machine from making a cache server look dead.
const patient = "limits: { connect_timeout: 10s, reply_timeout: 30s, cache_down_after: 30s }\n"

// A cluster has three cache servers, a shard with the table of the keyspace user, and two sidecars.
type cluster struct {
	*localcluster.Cluster
	t *testing.T
}

func startCluster(t *testing.T, s setting) cluster {
	t.Helper()
	o := localcluster.DefaultOptions()
	o.Binary, o.Config, o.Shards, o.Rows = ringside(t), patient+s.config, 1, 0
	base, reservation, err := localcluster.ReserveBase(o)
	must(t, err)
	t.Cleanup(func() { must(t, reservation.Close()) })
	o.BasePort = base
	c, err := localcluster.Start(t.Context(), o)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			for _, sidecar := range c.Sidecars {
				t.Logf("%s printed:\n%s", sidecar.Name, sidecar.Output())
			}
		}
		must(t, c.Stop())
	})
	return cluster{c, t}
}

// restart stops a sidecar with SIGTERM and starts it again.
func (c cluster) restart(sidecar *localcluster.Sidecar) {
	c.t.Helper()
	must(c.t, sidecar.Stop())
	must(c.t, sidecar.Start(c.t.Context()))
}

// begin starts a command of ringside against a sidecar. The function that it returns waits for its success.
func (c cluster) begin(sidecar *localcluster.Sidecar, args ...string) (wait func()) {
	c.t.Helper()
	command := slices.Concat([]string{sidecar.Binary}, args, []string{"--admin", sidecar.Admin, "--timeout", "1m"})
	return startApp(c.t, command, "RINGSIDE_TOKEN="+c.Token).wait
}

// connect returns a client of a sidecar or a cache server. It repeats no command.
func connect(t *testing.T, addr string, db int) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: addr, DB: db, MaxRetries: -1, ReadTimeout: waitLimit})
	t.Cleanup(func() { must(t, client.Close()) })
	return client
}

// redisURL returns the URL of a database. That of database 0 has no path, like the libraries' defaults.
func redisURL(addr string, db int) string {
	if db == 0 {
		return "redis://" + addr
	}
	return "redis://" + addr + "/" + strconv.Itoa(db)
}
