package network

import (
	"fmt"
	"os"
	"testing"
	"time"

	"ringside/internal/rig"
)

// servesBothPorts uses a plain key, a connection of a client's own, a row and a SQL session.
func (p *pod) servesBothPorts() {
	p.t.Helper()
	client := p.newRedisClient()
	rig.Must(p.t, client.Client.RPush(p.t.Context(), "list", p.name).Err())
	rig.Must(p.t, client.Client.BLPop(p.t.Context(), 0, "list").Err())
	client.Want(rig.NilReply, "GET", "user:404")
	_, err := p.connect(sqlPort).Exec(p.t.Context(), "select count(*) from users")
	rig.Must(p.t, err)
}

func TestSidecarsAndCommandsStartWithADeadFirstNameServer(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := newCluster(t, layout{pods: 2, caches: 2, shards: 1})
	newCache, newShard := startCacheServer(c.addHost("c3")), startShardServer(c.addHost("s2"))
	c.isolate(c.nameServers[0])
	stock, err := os.ReadFile(c.resolvConf)
	rig.Must(t, err)

	c.writeConfig() // by init
	first, second := c.pods[0], c.pods[1]
	first.start()
	first.servesBothPorts()

	rig.Must(t, os.WriteFile(c.resolvConf, fmt.Appendf(nil, "%s\noptions timeout:2\n", stock), 0o600))
	second.start()
	second.servesBothPorts()
	rig.Must(t, os.WriteFile(c.resolvConf, stock, 0o600))
	c.awaitWell()

	first.ringside("doctor", "-c", first.configFile()).Succeeds()
	first.ringside("cache", "add", "c3", newCache.dnsName(), "--wait").Succeeds()
	first.ringside("shard", "add", "s2", newShard.dsn()).Succeeds()
	c.awaitWell()
}

func TestSlowOrUnknownNamesCostNoConnection(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := startCluster(t, layout{pods: 1, caches: 2, shards: 1})
	p := c.pods[0]
	reconnects := func() {
		t.Helper()
		for i := range 20 { // each takes a new connection, to either server
			p.newRedisClient().Want(rig.NilReply, "BLPOP", fmt.Sprint("empty", i), "0.01")
		}
		for _, s := range c.caches {
			s.resetConnections()
		}
		p.servesBothPorts()
	}
	c.names.setDelay(1200 * time.Millisecond) // more than either connect timeout
	reconnects()
	c.awaitWell()

	c.names.setDelay(0)
	s := c.caches[1]
	c.names.set(s.dnsName())
	reconnects()
	p.awaitStatus("the name " + s.dnsName() + " does not resolve")

	silent := c.addHost("silent")
	c.isolate(silent)
	c.names.set(s.dnsName(), silent.addr, s.addr)
	reconnects()
	c.awaitWell()
}

func TestAClusterRunsOnIPv6Alone(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := newCluster(t, layout{pods: 2, caches: 2, shards: 1, ipv6Only: true})
	first, second := c.pods[0], c.pods[1]
	numeric := func(h *host) string { return "[" + h.addr.String() + "]" }
	first.ringside("init", "--redis", numeric(c.caches[0].host)+":6379", "--gossip", "0.0.0.0:7946",
		"--postgres", "postgres://ringside@"+numeric(c.shards[0].host)+"/app", "--join", numeric(second.host)+":7946",
	).Succeeds(numeric(c.caches[0].host), numeric(second.host))

	c.editConfig(adminPort, "0.0.0.0:6381") // as the examples for Kubernetes have it
	c.start()
	for _, p := range c.pods {
		p.servesBothPorts()
	}
	first.ringside("status", "--admin", numeric(second.host)+":6381").Succeeds(allIsWell)
	first.ringside("doctor", "-c", first.configFile()).Succeeds()
}
