package network

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// A layout says what a cluster has. The zero value is three pods, three cache servers and two shards, on IPv4.
type layout struct {
	pods, caches, shards int
	ipv6Only             bool
}

// schema is that of each shard. users is sharded and has the keyspace user:ID. prices stays on s1, and its results are
// cached.
const schema = `
	CREATE TABLE users (id bigint PRIMARY KEY, version bigint NOT NULL);
	CREATE TABLE prices (id bigint PRIMARY KEY, version bigint NOT NULL)`

// A cluster has a host for each of its pods (a1, ...), cache servers (c1, ...) and shards (s1, ...).
type cluster struct {
	*network
	pods   []*pod
	caches []*cacheServer
	shards []*shardServer // s1 holds the catalog
	config string         // the file of all sidecars; a change counts from a sidecar's next start
	log    *rig.Log
}

// A cacheServer is a stock Redis: it saves snapshots, and has no append-only file.
type cacheServer struct {
	*host
	direct *rig.RedisClient // on the server's own host, so no fault touches it
}

// A shardServer is a PostgreSQL server with the stock limit of 100 connections.
type shardServer struct {
	*host
	server *realpg.Server // s.connect(s.server.DSN()) opens a session that no fault touches
}

// startCluster returns a cluster whose sidecars all say that all is well.
func startCluster(t *testing.T, l layout) *cluster {
	t.Helper()
	c := newCluster(t, l)
	c.start()
	return c
}

// newCluster returns a cluster whose servers run, and whose sidecars have not started.
func newCluster(t *testing.T, l layout) *cluster {
	t.Helper()
	c := &cluster{network: newNetwork(t, l.ipv6Only), log: rig.NewLog(t)}
	for i := range cmp.Or(l.caches, 3) {
		c.caches = append(c.caches, startCacheServer(c.addHost(fmt.Sprint("c", i+1))))
	}
	for i := range cmp.Or(l.shards, 2) {
		c.shards = append(c.shards, startShardServer(c.addHost(fmt.Sprint("s", i+1))))
	}
	for i := range cmp.Or(l.pods, 3) {
		c.pods = append(c.pods, newPod(c, c.addHost(fmt.Sprint("a", i+1))))
	}
	c.writeConfig()
	return c
}

func (c *cluster) start() {
	c.t.Helper()
	for _, p := range c.pods {
		p.start()
	}
	c.awaitWell()
}

// awaitWell waits until each sidecar sees all others alive, and its status says that all is well.
func (c *cluster) awaitWell() {
	c.t.Helper()
	for _, p := range c.pods {
		rig.Await(c.t, p.name+" sees all sidecars alive", func() bool { return p.liveMembers() == len(c.pods) })
		p.awaitStatus(allIsWell)
	}
}

// writeConfig takes the file of `ringside init`, and adds what init leaves to the user: further shards and a keyspace.
func (c *cluster) writeConfig() {
	c.t.Helper()
	args := []string{"init", "--sql", "--postgres", c.shards[0].dsn(), "--gossip", "0.0.0.0:7946"}
	for _, s := range c.caches {
		args = append(args, "--redis", s.dnsName()+":6379")
	}
	for _, p := range c.pods {
		args = append(args, "--join", p.dnsName()+":7946")
	}
	c.config = c.pods[0].ringside(args...).Succeeds().Stdout

	budget := regexp.MustCompile(`(?m)^    max_connections: .*\n`).FindString(c.config)
	further := ""
	for _, s := range c.shards[1:] {
		further += fmt.Sprintf("  - name: %s\n    dsn: %q\n%s", s.name, s.dsn(), budget)
	}
	c.editConfig(budget, budget+further)
	c.config += "keyspaces:\n  - { name: user, pattern: \"user:{id:int}\", table: users, value: version, ttl: 10m }\n"
}

// editConfig replaces a text that the file must have exactly once.
func (c *cluster) editConfig(from, to string) {
	c.t.Helper()
	if strings.Count(c.config, from) != 1 {
		c.t.Fatalf("want %q once in:\n%s", from, c.config)
	}
	c.config = strings.Replace(c.config, from, to, 1)
}

func startCacheServer(h *host) *cacheServer {
	t := h.t
	t.Helper()
	server, err := realredis.Start(t.Context(), realredis.Options{
		Namespace: h.Namespace, Port: 6379,
		Args: []string{"--bind", "*", "-::*", "--protected-mode", "no", "--save", "3600 1 300 100 60 10000"},
	})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, server.Stop()) })
	return &cacheServer{host: h, direct: rig.DialRedisWith(t, h.DialContext, server.Addr(), 0)}
}

// resetConnections closes the connections of all other hosts.
func (s *cacheServer) resetConnections() {
	s.t.Helper()
	local := netip.AddrPortFrom(s.addr, 6379).String()
	rig.Must(s.t, s.direct.Client.ClientKillByFilter(s.t.Context(), "LADDR", local).Err())
}

func startShardServer(h *host) *shardServer {
	t := h.t
	t.Helper()
	hba, err := os.CreateTemp("", "ringside-hba-") // the server's user may not enter t.TempDir
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, os.Remove(hba.Name())) })
	_, err = hba.WriteString("host all all all trust\n")
	rig.Must(t, errors.Join(err, hba.Chmod(0o644), hba.Close()))

	settings := map[string]string{
		"listen_addresses": "*", "hba_file": hba.Name(), "max_connections": "100", "max_prepared_transactions": "100",
	}
	server, err := realpg.Start(t.Context(), realpg.Options{
		Namespace: h.Namespace, Port: 5432, Settings: realpg.TestSettings(settings),
	})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, server.Stop()) })
	conn := h.connect(server.DSN())
	_, err = conn.Exec(t.Context(), schema)
	rig.Must(t, errors.Join(err, conn.Close(t.Context())))
	return &shardServer{host: h, server: server}
}

// dsn leads from other hosts to the shard, by its name.
func (s *shardServer) dsn() string { return "postgres://ringside@" + s.dnsName() + ":5432/app" }
