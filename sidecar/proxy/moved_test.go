package proxy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// readdress gives a server another address and process in the next topology, as a failover does.
func (m *motion) readdress(server, addr, runID string) {
	m.t.Helper()
	content := m.holder.Current().Content()
	content.Epoch++
	c := &content.Caches[m.holder.Current().CacheIndex(server)]
	if c.Addr = addr; c.RunID != runID {
		c.RunID, c.Gen = runID, content.Epoch
	}
	m.follow(topology.New(content))
}

// owedByServers is how many replies the shared connections of all loops owe.
func (b *bench) owedByServers() (sum int) {
	for _, n := range onLoops(b.server, func(w *worker) int { _, owed := w.countUpstreams(); return owed }) {
		sum += n
	}
	return sum
}

// The former address is a relay that stops passing replies, so no connection ends by itself.
func TestLoopsLeaveTheFormerAddressOfAServer(t *testing.T) {
	t.Parallel()
	for name, sameProcess := range map[string]bool{"another process": false, "the same process": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := withNear(t, 1, 100*time.Millisecond, func(c *Config) { c.ReplyTimeout = time.Hour })
			content := m.holder.Current().Content()
			content.Epoch++
			content.Databases = []topology.Database{{Number: 1, Server: "c1", First: "c1"}}
			m.follow(topology.New(content))
			runID := content.Caches[0].RunID
			former := rig.NewRelay(t, m.caches[0].Addr(), nil)
			m.readdress("c1", former.Addr(), runID)

			plain, inFlight, blocked, watching, unopened := m.dial(), m.in(1), m.in(1), m.dial(), m.dial()
			subscriber, tracked := m.listening("SUBSCRIBE news"), m.tracked("")
			plain.want("SET flags:x old", replyOK)
			m.awaitNear(plain, "GET flags:x", bulk("old"))
			tracked.want("GET k", "_\r\n")
			inFlight.want("GET k", "$-1\r\n")
			watching.want("WATCH k", replyOK)
			blocked.send("BLPOP q 0")
			m.waits(0, 1)
			former.Hold(rig.ToClient)
			inFlight.send("GET k")
			rig.Await(t, "a request is in flight", func() bool { return m.owedByServers() > 0 })
			unopened.send("BLPOP {r} 0")
			rig.Await(t, "a command waits for a handshake", func() bool { return m.waitsForConnections() == 1 })
			var before []string
			for line := range strings.Lines(textOf(t, m.direct[0].do("CLIENT LIST"))) {
				if !strings.Contains(line, " name= ") || strings.Contains(line, " resp=3") {
					before = append(before, strings.Fields(line)[0]+" ")
				}
			}
			if len(before) < 8 {
				t.Fatalf("the loops have only the connections %q", before)
			}

			next := m.caches[0]
			if !sameProcess {
				next = rig.Redis(t)
				runID = runIDAt(t, next.Addr())
			}
			direct := dial(t, next.Addr())
			m.readdress("c1", next.Addr(), runID)
			inFlight.wantNext("-CACHEDOWN c1 has another address now\r\n")
			blocked.wantNext("-CACHEDOWN c1 has another address now\r\n")
			tracked.wantNext(flushPush)
			watching.wantAll("MULTI", replyOK, "SET k 1", replyQueued, "EXEC", "*-1\r\n")
			for _, feeds := range onLoops(m.server, func(w *worker) (addrs []string) {
				for key := range w.hub.feeds {
					addrs = append(addrs, key.addr)
				}
				return addrs
			}) {
				if slices.Contains(feeds, former.Addr()) {
					t.Error("a loop still listens at the former address")
				}
			}
			former.Heal()
			rig.Await(t, "the former address has no connection of a loop", func() bool {
				now := m.direct[0].do("CLIENT LIST")
				return !slices.ContainsFunc(before, func(id string) bool { return strings.Contains(now, "\n"+id) })
			})

			former.Refuse()
			direct.wantAll("SET flags:x new", replyOK, "RPUSH {r} x", ":1\r\n")
			unopened.wantNext("*2\r\n" + bulk("{r}") + bulk("x"))
			m.awaitNear(plain, "GET flags:x", bulk("new"))
			inFlight.want("RPUSH q y", ":1\r\n")
			blocked.want("BLPOP q 0", "*2\r\n"+bulk("q")+bulk("y"))
			direct.await("PUBSUB NUMSUB news", "*2\r\n"+bulk("news")+":1\r\n")
			direct.want("PUBLISH news z", ":1\r\n")
			subscriber.wantNext("*3\r\n" + bulk("message") + bulk("news") + bulk("z"))
		})
	}
}
