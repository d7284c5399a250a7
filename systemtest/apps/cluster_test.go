package apps

import (
	"strconv"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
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

// startCluster starts three cache servers, a shard with the table of the keyspace user, and two sidecars.
func startCluster(t *testing.T, s setting) *rig.Cluster {
	t.Helper()
	return rig.StartDemo(t, func(o *localcluster.Options) { o.Config, o.Shards, o.Rows = o.Config+s.config, 1, 0 })
}

// redisURL returns the URL of a database. That of database 0 has no path, like the libraries' defaults.
func redisURL(addr string, db int) string {
	if db == 0 {
		return "redis://" + addr
	}
	return "redis://" + addr + "/" + strconv.Itoa(db)
}
