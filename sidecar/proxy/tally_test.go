package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

func intReply(n int) string { return fmt.Sprintf(":%d\r\n", n) }

// numSub is the reply to PUBSUB NUMSUB of one channel.
func numSub(channel string, n int) string { return "*2\r\n" + bulk(channel) + intReply(n) }

// secondSidecar starts another proxy with the servers and the topology of m.
func (m *motion) secondSidecar() *bench {
	b := startBefore(m.t, m.holder.Current().Caches, nil)
	b.holder.Publish(m.holder.Current())
	return b
}

func TestSubscriptionsAddUpToTheNumberOfClients(t *testing.T) {
	const most = lanes + 1<<tallyBits - 1
	for n, want := range map[int]int64{0: 0, 1: 1, lanes: lanes, lanes + 1: lanes + 1, 10000: 10000, most + 1: most} {
		var sum int64
		for _, s := range subscriptionsFor(patternScope, "a:b*", n) {
			switch name, weight := parseTally(s.name); {
			case s.scope == patternScope:
				sum++
			case name == "a:b*":
				sum += weight
			case s.name != tallyOfPatterns:
				t.Errorf("%d clients: %+v", n, s)
			}
		}
		if sum != want {
			t.Errorf("%d clients count as %d, want %d", n, sum, want)
		}
	}
}

// Each count is asked for right after a confirmation, by a client of the other sidecar, below and beyond the lanes.
func TestCountsAreOfClientsOverAllSidecars(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		m  *motion
		db int
	}{
		"format 1": {inMotion(t, 2, nil), 0},
		"spread":   {withDatabases(t, nil), 0},
		"whole":    {withDatabases(t, map[int]string{1: "c2"}), 1},
	} {
		sidecars := []*bench{c.m.bench, c.m.secondSidecar()}
		asker := sidecars[1].dial()
		asker.want(fmt.Sprint("SELECT ", c.db), replyOK)
		check := func(n int) {
			t.Helper()
			patterns := min(n, 1) * 2
			asker.wantAll("PUBLISH news x", intReply(2*n), "SPUBLISH news x", intReply(n), "PUBLISH other x", ":0\r\n",
				"PUBSUB SHARDNUMSUB news", numSub("news", n), "PUBSUB NUMPAT", intReply(patterns),
				"MULTI", replyOK, "PUBLISH news x", replyQueued, "PUBSUB SHARDNUMSUB news", replyQueued,
				"EXEC", "*2\r\n"+intReply(2*n)+numSub("news", n))
			if t.Failed() {
				t.Fatalf("%s, with %d subscribers", name, n)
			}
		}
		var all []*wire
		for i := range 5 * lanes {
			w := sidecars[min(i%4, 1)].dial()
			w.send("PSUBSCRIBE n[a-e]* x*", "SSUBSCRIBE news", "SUBSCRIBE news")
			w.skipTo(event(2, "subscribe", "news", ":3"))
			all = append(all, w)
			check(len(all))
			if n := len(all); n <= lanes || n == 5*lanes { // Valkey's own count is wrong at some others: see lanes
				asker.want("PUBSUB NUMSUB news", numSub("news", n))
			}
		}
		onlyNews := "*1\r\n" + bulk("news")
		asker.wantAll("PUBSUB CHANNELS", onlyNews, "PUBSUB SHARDCHANNELS", onlyNews,
			"MULTI", replyOK, "PUBSUB SHARDCHANNELS", replyQueued, "EXEC", "*1\r\n"+onlyNews)
		for i, w := range all {
			switch i % 3 {
			case 0:
				w.send("PUNSUBSCRIBE", "SUNSUBSCRIBE", "UNSUBSCRIBE news")
				w.skipTo(event(2, "unsubscribe", "news", ":0"))
			case 1:
				w.send("RESET")
				w.skipTo("+RESET\r\n")
			case 2:
				w.send("QUIT")
				w.skipTo(replyOK)
			}
			check(len(all) - i - 1)
		}
	}
}

// skipTo reads up to and including a frame.
func (w *wire) skipTo(frame string) {
	w.t.Helper()
	for w.reply() != frame {
	}
}

func TestClientsThatHaveGoneAreNotCounted(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	var all []*wire
	for range 4 * lanes {
		all = append(all, m.listening("SUBSCRIBE news"))
	}
	asker := m.dial()
	asker.want("PUBLISH news x", intReply(len(all)))
	for i, w := range all {
		w.conn.Close()
		rig.Await(t, "the sidecar has seen it", func() bool { return m.server.clients.Load() == int64(len(all)-i) })
		asker.want("PUBLISH news x", intReply(len(all)-i-1))
	}
	rig.Await(t, "nothing is left", func() bool {
		return m.direct[0].do("PUBSUB SHARDCHANNELS "+tallyPrefix+"*") == "*0\r\n"
	})
}

func TestAScriptCountsTheClientsOfTheLanes(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c2"})
	for range lanes {
		m.dial().do("SUBSCRIBE news")
	}
	const script = "EVAL 'return redis.call([[publish]], [[news]], 1)' "
	m.in(1).want(script+"0", intReply(lanes))
	m.dial().wantAll(script+"1 "+m.keyOn("c1", 0), intReply(lanes), script+"1 "+m.keyOn("c2", 0), intReply(lanes))
}

// A server that admits no further connection costs the counts, and no message.
func TestSubscribersAreServedWithoutTheirLane(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.Loops = 1 })
	first, second, publisher := b.dial(), b.dial(), b.dial()
	first.do("SUBSCRIBE news")
	publisher.want("PUBLISH other x", ":0\r\n")
	direct := dial(t, b.caches[0].Addr())
	direct.want("CONFIG SET maxclients 1", replyOK)
	second.want("SUBSCRIBE news", event(2, "subscribe", "news", ":1"))
	publisher.want("PUBLISH news x", ":1\r\n")
	first.expect(event(2, "message", "news", "x"))
	second.expect(event(2, "message", "news", "x"))
	direct.want("CONFIG SET maxclients 100", replyOK)
	rig.Await(t, "both count", func() bool { return publisher.do("PUBSUB NUMSUB news") == numSub("news", 2) })
}

func TestGlobsMatchAsInRedis(t *testing.T) {
	t.Parallel()
	server := rig.Redis(t)
	listener, asker := dial(t, server.Addr()), dial(t, server.Addr())
	random := rand.New(rand.NewPCG(1, 2))
	text := func(alphabet string, longest int) string {
		var b strings.Builder
		for range random.IntN(longest + 1) {
			b.WriteByte(alphabet[random.IntN(len(alphabet))])
		}
		return b.String()
	}
	names := map[string]bool{}
	for range 200 {
		name := "a" + text(`abc]-\^`, 3)
		name = name[random.IntN(min(2, len(name))):]
		names[name] = true
		listener.write(string(resp.AppendCommandString(nil, "SUBSCRIBE", name)))
		listener.reply()
	}
	for range 2000 {
		pattern := text(`abc**?[[]]-\^`, 6)
		asker.write(string(resp.AppendCommandString(nil, "PUBSUB", "CHANNELS", pattern)))
		listed := asker.reply()
		for name := range names {
			if got, want := matchGlob(pattern, name), strings.Contains(listed, bulk(name)); got != want {
				t.Fatalf("%q on %q: %v, want %v", pattern, name, got, want)
			}
		}
	}
}
