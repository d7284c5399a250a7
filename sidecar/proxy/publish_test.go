package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// listening returns a connection that has subscribed, in RESP2, by a command with so many names.
func (b *bench) listening(command string) *wire {
	w := b.dial()
	w.send(command)
	for range words(command)[1:] {
		if got := w.reply(); got[0] == '-' {
			b.t.Fatalf("%s: %q", command, got)
		}
	}
	return w
}

// expectOnly is expect for a subscriber that has no further message.
func (w *wire) expectOnly(messages ...string) {
	w.t.Helper()
	w.expect(messages...)
	w.want("PING", event(2, "pong", ""))
}

// publishing returns the names of the server on which the clients of a spread database publish, and of the other.
func (m *motion) publishing() (server, other string) {
	if m.holder.Current().PlainOf(publishVnode) == 0 {
		return "c1", "c2"
	}
	return "c2", "c1"
}

func TestMessagesKeepTheirOrderAcrossChannels(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
	listener := m.secondSidecar().listening("SUBSCRIBE c0 c1 c2 c3 c4 c5 c6 c7 c8")
	listener.do("SSUBSCRIBE s")
	var commands, messages []string
	for i := range 900 {
		channel, text := fmt.Sprint("c", i%10), fmt.Sprint(i)
		command, message := "PUBLISH ", "message"
		if i%10 == 9 {
			command, message, channel = "SPUBLISH ", "smessage", "s"
		}
		commands = append(commands, command+channel+" "+text)
		messages = append(messages, event(2, message, channel, text))
	}
	for db := range 3 {
		m.in(db).send(commands...)
		listener.expect(messages...)
	}
	publishers := []*wire{m.dial(), m.dial(), m.dial()}
	for i, command := range commands[:90] {
		publishers[i%3].want(command, ":1\r\n")
	}
	listener.expectOnly(messages[:90]...)
}

func TestAMessageWaitsForTheWritesBeforeIt(t *testing.T) {
	t.Parallel()
	for _, databases := range []map[int]string{nil, {0: "c1"}} {
		m := withDatabases(t, databases)
		listener := m.listening("SUBSCRIBE news")
		for _, commands := range [][]string{{"PUBLISH news x"}, {"MULTI", "PUBLISH news x", "EXEC"}} {
			began, release := make(chan struct{}), make(chan struct{})
			m.rows.mu.Lock()
			m.rows.write = func(keyspace.Op) (keyspace.Outcome, error) {
				close(began)
				<-release
				return keyspace.Outcome{Applied: true}, nil
			}
			m.rows.mu.Unlock()
			w := m.dial()
			w.do("PUBLISH other opens")
			w.send(append([]string{"DEL user:1"}, commands...)...)
			<-began
			for range 2 { // one of them shares the connection of the writer's loop
				m.dial().do("PUBLISH other x")
			}
			listener.expectOnly()
			close(release)
			listener.expect(event(2, "message", "news", "x"))
		}
	}

	m := withDatabases(t, nil)
	listener, w := m.listening("SUBSCRIBE news"), m.dial()
	_, other := m.publishing()
	key, direct := m.keyOn(other, 0), m.serverOf(other)
	w.do("GET " + key)
	direct.want("CLIENT PAUSE 600000 WRITE", replyOK)
	w.send("SET "+key+" v", "PUBLISH news x")
	rig.Await(t, "the write waits", func() bool {
		return strings.Contains(direct.do("INFO clients"), "blocked_clients:1")
	})
	listener.expectOnly()
	direct.want("CLIENT UNPAUSE", replyOK)
	listener.expect(event(2, "message", "news", "x"))
}

func TestMessagesOfScriptsAndTransactionsComeOnce(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c2"})
	names, patterns := m.listening("SUBSCRIBE a b c d e f"), m.listening("PSUBSCRIBE *")
	for _, w := range []*wire{m.in(0), m.in(1)} {
		for _, channel := range strings.Fields("a b c d e f") {
			came := func() {
				t.Helper()
				names.expectOnly(event(2, "message", channel, "x"))
				patterns.expectOnly(event(2, "pmessage", "*", channel, "x"))
			}
			for _, key := range []string{m.keyOn("c1", 0), m.keyOn("c2", 0)} {
				w.want("EVAL 'return redis.call([[publish]], ARGV[1], [[x]])' 1 "+key+" "+channel, ":2\r\n")
				came()
				w.wantAll("MULTI", replyOK, "PUBLISH "+channel+" x", replyQueued, "SET "+key+" v", replyQueued,
					"SPUBLISH other x", replyQueued, "EXEC", "*3\r\n:2\r\n+OK\r\n:0\r\n")
				came()
				w.want("GET "+key, bulk("v"))
			}
			w.wantAll("MULTI", replyOK, "PUBLISH "+channel+" x", replyQueued,
				"PUBLISH rs:x x", refusalOf(errOurChannel), "EXEC", refusalOf(errExecAbort))
			w.wantAll("MULTI", replyOK, "PUBLISH "+channel+" x", replyQueued, "EXEC", "*1\r\n:2\r\n")
			came()
		}
	}
}

// Sidecars of commit 46e1ff9 subscribe only on the owner of the channel.
func TestFormat1PublishesOnTheOwnerOfTheChannel(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	for _, server := range []string{"c1", "c2"} {
		channel, old := m.keyOn(server, 0), m.serverOf(server)
		old.do("SUBSCRIBE " + channel)
		m.dial().wantAll("PUBLISH "+channel+" x", ":1\r\n", "PUBSUB NUMSUB "+channel, numSub(channel, 1),
			"MULTI", replyOK, "PUBLISH "+channel+" y", replyQueued, "EXEC", "*1\r\n:1\r\n")
		old.expectOnly(event(2, "message", channel, "x"), event(2, "message", channel, "y"))
	}
}

func TestFormat1KeepsTheOrderOfAPipelineWithinTheSidecar(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	channels := []string{m.keyOn("c1", 0), m.keyOn("c2", 0), m.keyOn("c2", 1)}
	subscribe := "SUBSCRIBE " + strings.Join(channels, " ")
	listeners := []*wire{m.listening(subscribe), m.listening(subscribe)}
	var commands, messages []string
	for i := range 90 {
		commands = append(commands, fmt.Sprint("PUBLISH ", channels[i%3], " ", i))
		messages = append(messages, event(2, "message", channels[i%3], fmt.Sprint(i)))
	}
	m.dial().send(commands...)
	for _, w := range listeners {
		w.expectOnly(messages...)
	}
}

func TestSubscribersInTransactionsAndOwnMessagesAsInRedis(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	for _, addr := range []string{rig.Redis(t).Addr(), m.addr} {
		w, other := dial(t, addr), dial(t, addr)
		w.do("HELLO 3")
		w.wantAll("MULTI", replyOK, "SUBSCRIBE a", replyQueued, "PSUBSCRIBE p*", replyQueued, "EXEC",
			"*2\r\n"+event(3, "subscribe", "a", ":1")+event(3, "psubscribe", "p*", ":2"))
		w.wantAll("MULTI", replyOK, "SSUBSCRIBE s", replyQueued, "EXEC", "*1\r\n"+refusalOf(errShardInMulti))
		other.want("PUBLISH a x", ":1\r\n")
		w.expect(event(3, "message", "a", "x"))
		// Redis 7.0 sends a client's own message before the reply, and later versions after it.
		w.send("PUBLISH a own")
		w.expectAnyOrder(event(3, "message", "a", "own"), ":1\r\n")
		w.send("EVAL 'return redis.call([[publish]], [[a]], [[own]])' 1 k")
		w.expectAnyOrder(event(3, "message", "a", "own"), ":1\r\n")
		w.wantAll("MULTI", replyOK, "UNSUBSCRIBE a", replyQueued, "PING", replyQueued,
			"EXEC", "*2\r\n"+event(3, "unsubscribe", "a", ":1")+"+PONG\r\n")
		other.want("PUBLISH a x", ":0\r\n")
	}
}

// A client gets exactly the messages that PUBLISH has counted it for.
func TestSubscribingAmidMessages(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	m.listening("SUBSCRIBE news")
	m.listening("SUBSCRIBE news")
	w, publisher := m.dial(), m.dial()
	for range 100 {
		publisher.want("PUBLISH news before", ":2\r\n")
		w.want("SUBSCRIBE news", event(2, "subscribe", "news", ":1"))
		publisher.want("PUBLISH news during", ":3\r\n")
		w.send("UNSUBSCRIBE")
		w.expect(event(2, "message", "news", "during"), event(2, "unsubscribe", "news", ":0"))
	}

	// One server counts the client while the other has not confirmed.
	_, other := m.publishing()
	slow := m.caches[m.holder.Current().CacheIndex(other)]
	if err := slow.Pause(); err != nil {
		t.Fatal(err)
	}
	w.send("SUBSCRIBE early")
	rig.Await(t, "counted", func() bool { return publisher.do("PUBLISH early x") == ":1\r\n" })
	if err := slow.Resume(); err != nil {
		t.Fatal(err)
	}
	w.expectOnly(event(2, "subscribe", "early", ":1"), event(2, "message", "early", "x"))
}

func TestAnotherServerStandsInForPublishers(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
	before := m.listening("SUBSCRIBE news")
	server, other := m.publishing()
	if err := m.caches[m.holder.Current().CacheIndex(server)].Kill(); err != nil {
		t.Fatal(err)
	}
	after := m.listening("SUBSCRIBE news")
	for db := range 3 {
		m.in(db).wantAll("PUBLISH news x", ":2\r\n", "PUBSUB NUMSUB news", numSub("news", 2))
		before.expectOnly(event(2, "message", "news", "x"))
		after.expectOnly(event(2, "message", "news", "x"))
	}
	m.dial().wantAll("MULTI", replyOK, "PUBLISH news x", replyQueued, "EXEC", "*1\r\n:2\r\n")

	if err := m.caches[m.holder.Current().CacheIndex(other)].Kill(); err != nil {
		t.Fatal(err)
	}
	w := m.dial()
	w.wantPrefix("PUBLISH news x", "-CACHEDOWN c")
	w.wantPrefix("SUBSCRIBE news", "-CACHEDOWN c")
	w.want("PING", "+PONG\r\n")
}

// Once a silent server has timed out, neither publishers nor subscribers wait for it again.
func TestASilentServerIsPassedOver(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	listener, w := m.listening("SUBSCRIBE news"), m.dial()
	w.want("PUBLISH other x", ":0\r\n")
	server, _ := m.publishing()
	if err := m.caches[m.holder.Current().CacheIndex(server)].Pause(); err != nil {
		t.Fatal(err)
	}
	onLoops(m.server, func(w *worker) struct{} {
		timeOut := func(u *upstream) {
			if u.name == server && u.conn != nil {
				u.giveUp(errReplyTimeout)
			}
		}
		for _, u := range w.upstreams {
			timeOut(u)
		}
		for _, f := range w.hub.feeds {
			timeOut(f.up)
		}
		return struct{}{}
	})
	listener.want("SUBSCRIBE more", event(2, "subscribe", "more", ":2"))
	w.want("PUBLISH more x", ":1\r\n")
	listener.expectOnly(event(2, "message", "more", "x"))
	if n := m.server.gather().upstreamTimeouts; n > 0 {
		t.Errorf("%d further timeouts were waited for", n)
	}
}

// announce does on a server what the driver of the hand-over does.
func (m *motion) announce(server string, step topology.Step) {
	said := topology.Announcement{From: m.h.From, Since: m.h.Since, Step: step}
	m.serverOf(server).do("SPUBLISH " + topology.SwitchChannel + " '" + said.String() + "'")
}

func TestPublishersWaitForTheSwitch(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	listener, w := m.listening("SUBSCRIBE news"), m.dial()
	source, owner := m.publishing()
	m.drain(source)
	m.step(topology.Open)
	m.rollCall(topology.Held)
	w.want("PUBLISH news open", ":1\r\n")
	m.step(topology.Held)
	m.rollCall(topology.Handed)
	w.send("PUBLISH news held")
	rig.Await(t, "it waits", func() bool {
		return slices.Contains(onLoops(m.server, func(w *worker) int { return len(w.change.gate.waiting) }), 1)
	})
	listener.expectOnly(event(2, "message", "news", "open"))
	m.announce(owner, topology.Handed)
	m.step(topology.Handed)
	w.expect(":1\r\n")
	listener.expectOnly(event(2, "message", "news", "held"))
	if stats := m.serverOf(owner).do("INFO commandstats"); !strings.Contains(stats, "cmdstat_publish:calls=1,") {
		t.Errorf("the new owner has not published the one message: %s", stats)
	}
}

func TestANewOwnersMessagesWaitForThoseOfTheSource(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	listener := m.listening("SUBSCRIBE news")
	m.drain("c1")
	m.step(topology.Open)
	m.rollCall(topology.Held)
	if err := m.caches[0].Pause(); err != nil {
		t.Fatal(err)
	}
	m.direct[0].send("PUBLISH news first")
	m.announce("c2", topology.Handed)
	m.direct[1].want("PUBLISH news second", ":1\r\n")
	rig.Await(t, "the message waits", func() bool {
		return slices.Contains(onLoops(m.server, func(w *worker) (n int) {
			for _, f := range w.hub.feeds {
				n += len(f.backlog)
			}
			return n
		}), 1)
	})
	if err := m.caches[0].Resume(); err != nil {
		t.Fatal(err)
	}
	listener.expectOnly(event(2, "message", "news", "first"), event(2, "message", "news", "second"))
}
