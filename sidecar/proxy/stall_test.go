package proxy

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// shortTimeout is the ReplyTimeout while a test keeps a server silent.
const shortTimeout = 50 * time.Millisecond

// awaitStalls returns when that many shared connections stall.
func (b *bench) awaitStalls(n int) {
	b.t.Helper()
	rig.Await(b.t, "connections stall", func() bool {
		return slices.Max(onLoops(b.server, func(w *worker) (stalled int) {
			for _, u := range w.upstreams {
				if u.stall != nil {
					stalled++
				}
			}
			return stalled
		})) == n
	})
}

// shortenTimeouts makes shortTimeout the ReplyTimeout, also of the connections whose timers run.
func (b *bench) shortenTimeouts() {
	b.setReplyTimeout(shortTimeout)
	onLoops(b.server, func(w *worker) bool {
		for _, u := range w.upstreams {
			if u.timer != nil {
				u.timer.Reset(0)
			}
		}
		return true
	})
}

func TestPlainCommandsWaitForAKeepServerAndRowsDoNot(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 1, automatic).place(map[int]string{1: "c1"})
	m.limitWaits(func(w *waits) { w.probe = shortTimeout })
	m.put("user:1", `"cached"`, cache.KindValue)
	m.rows.set("user:1", `"loaded"`)
	sent, later, unopened, row, rows := m.dial(), m.dial(), m.in(1), m.dial(), m.dial()
	sent.want("INCR n", ":1\r\n")
	row.want("GET user:1", bulk(`"cached"`))

	rig.Must(t, m.caches[0].Pause())
	sent.send("INCR n")
	row.send("GET user:1")
	rows.send("MGET user:1 user:2")
	unopened.send("INCR n")
	rig.Await(t, "all wait", func() bool { return m.owedByServers() >= 3 && m.waitsForConnections() == 1 })
	m.shortenTimeouts()
	row.wantNext(bulk(`"loaded"`))
	rows.wantNext("*2\r\n" + bulk(`"loaded"`) + "$-1\r\n")
	m.awaitStalls(2)
	later.send("INCR n")
	row.want("GET user:1", bulk(`"loaded"`))

	// Neither a change of the topology ends the wait, nor a probe that gets no answer.
	m.limitWaits(func(w *waits) { w.settle = 0 })
	content := m.holder.Current().Content()
	content.Epoch++
	m.follow(topology.New(content))
	timeouts := m.server.gather().upstreamTimeouts
	rig.Await(t, "probes time out", func() bool { return m.server.gather().upstreamTimeouts > timeouts+4 })
	m.awaitStalls(2)

	m.setReplyTimeout(time.Hour)
	rig.Must(t, m.caches[0].Resume())
	sent.wantNext(":2\r\n")
	later.wantNext(":3\r\n")
	unopened.wantNext(":1\r\n")
	row.await("GET user:1", bulk(`"cached"`))
}

func TestAStallOutlastsATopologyThatItsTimerSeesFirst(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 1, func(c *Config) { automatic(c); c.Loops = 1 }).place(map[int]string{1: "c1"})
	unopened := m.in(1)
	rig.Must(t, m.caches[0].Pause())
	unopened.send("INCR n")
	rig.Await(t, "the command waits", func() bool { return m.waitsForConnections() == 1 })
	m.shortenTimeouts()
	m.awaitStalls(1)

	content := m.holder.Current().Content()
	content.Epoch++
	next, err := topology.New(content)
	rig.Must(t, err)
	fired := onLoops(m.server, func(w *worker) bool {
		for _, u := range w.upstreams {
			if u.stall != nil {
				m.holder.Publish(next)
				u.timer.Stop()
				u.checkTimeout()
				return true
			}
		}
		return false
	})
	if !fired[0] {
		t.Fatal("the stall has ended before the topology changed")
	}
	m.setReplyTimeout(time.Hour)
	rig.Must(t, m.caches[0].Resume())
	unopened.wantNext(":1\r\n")
}

func TestAStallEnds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(m *motion, w *wire){
		"the server dies": func(m *motion, w *wire) {
			rig.Must(m.t, m.caches[0].Kill())
			w.closed()
		},
		"another process is admitted": func(m *motion, w *wire) {
			m.readdress("c1", m.caches[0].Addr(), "another")
			w.closed()
		},
		"the client leaves": func(_ *motion, w *wire) { w.reset() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := inMotion(t, 1, automatic)
			w := m.dial()
			w.want("INCR n", ":1\r\n")
			rig.Must(t, m.caches[0].Pause())
			w.send("INCR n")
			rig.Await(t, "the command is sent", func() bool { return m.owedByServers() == 1 })
			m.shortenTimeouts()
			m.awaitStalls(1)
			end(m, w)
			m.awaitStalls(0)
		})
	}
}

// reset ends the connection so that the peer does not take it for one that still reads.
func (w *wire) reset() {
	rig.Must(w.t, w.conn.(interface{ SetLinger(int) error }).SetLinger(0))
	rig.Must(w.t, w.conn.Close())
}

// A firewall that has forgotten a connection drops its packets, and passes those of new ones.
func TestAStallEndsIfTheServerAnswersANewConnection(t *testing.T) {
	t.Parallel()
	var probed atomic.Bool
	server := fake(t, func(args []string) string {
		if args[0] == "INCR" {
			return silence
		}
		probed.Store(probed.Load() || args[0] == "PING")
		return ""
	})
	b := before(t, automatic, server.addr)
	b.limitWaits(func(w *waits) { w.probe = shortTimeout })
	w := b.dial()
	w.want("SET k v", replyOK)
	w.send("INCR n")
	rig.Await(t, "the command is sent", func() bool { return b.owedByServers() == 1 })
	b.shortenTimeouts()
	w.closed()
	if !probed.Load() {
		t.Error("the connection was given up without a probe")
	}
}

func TestOnlyAutoWaitsAndOnlyForAKeepServer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*Config)
		mode   topology.Mode
		reply  string
	}{
		"disposable": {automatic, topology.Disposable, "-CACHEDOWN c1 no reply in time\r\n"},
		"error":      {nil, topology.Keep, "-CACHEDOWN c1 no reply in time\r\n"},
		"close":      {func(c *Config) { c.CloseUnreachable = true }, topology.Keep, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := inMotion(t, 2, c.change).place(nil)
			content := m.holder.Current().Content()
			content.Epoch++
			content.Caches[0].PlainKeys = c.mode
			m.follow(topology.New(content))
			m.setReplyTimeout(shortTimeout)
			rig.Must(t, m.caches[0].Pause())
			w := m.dial()
			w.send("GET " + m.keyOn("c1", 0))
			w.closeWrite()
			if got := w.rest(); got != c.reply {
				t.Errorf("got %q, want %q", got, c.reply)
			}
		})
	}
}

// keeping returns a proxy before two servers, of which c1 keeps its plain keys. Requests to c2 never time out.
func keeping(t *testing.T) *motion {
	t.Helper()
	m := inMotion(t, 2, automatic).place(nil)
	content := m.holder.Current().Content()
	content.Epoch++
	content.Caches[0].PlainKeys = topology.Keep
	m.follow(topology.New(content))
	onLoops(m.server, func(w *worker) bool {
		w.routes.upstreams[1][0].grace = time.Hour
		w.waits.probe = time.Hour
		return true
	})
	return m
}

const replySilent = "-CACHEDOWN c1 no reply in time\r\n"

// Guards that a silent server costs a client of several servers only its share, although another client keeps their
// shared connection open, and that the late replies reach only those who have waited for them.
func TestOnlyAClientOfOneServerWaitsForIt(t *testing.T) {
	t.Parallel()
	m := keeping(t)
	counter, silent, healthy := m.keyOn("c1", 0), m.keyOn("c1", 1), m.keyOn("c2", 0)
	waiting, spread, turning, sweeping := m.dial(), m.dial(), m.dial(), m.dial()
	spread.want("MSET "+silent+" s "+healthy+" h", replyOK)

	rig.Must(t, m.caches[0].Pause())
	spread.send("GET "+silent, "MGET "+silent+" "+healthy, "MULTI", "GET "+silent, "EXEC", "GET "+healthy)
	rig.Await(t, "the commands are sent", func() bool { return m.owedByServers() == 5 })
	waiting.send("INCR " + counter)
	turning.send("GET " + silent)
	rig.Await(t, "all are sent", func() bool { return m.owedByServers() == 7 })
	m.shortenTimeouts()
	m.awaitStalls(1)
	spread.wantNext(replySilent, replySilent, replyOK, "+QUEUED\r\n")
	spread.wantNext("-CACHEDOWN c1 no reply in time; whether the transaction has run is not known\r\n")
	spread.wantNext(bulk("h"))

	spread.want("INCR "+counter, replySilent) // and is not sent, as the counter shows below
	turning.send("GET " + healthy)
	turning.wantNext(replySilent, bulk("h"))
	sweeping.want("DBSIZE", replySilent)
	waiting.send("INCR " + counter)

	m.setReplyTimeout(time.Hour)
	rig.Must(t, m.caches[0].Resume())
	waiting.wantNext(":1\r\n")
	waiting.wantNext(":2\r\n")
	spread.want("GET "+counter, bulk("2"))
	turning.want("GET "+silent, bulk("s"))
}

// Guards the same for commands that wait for a handshake, behind which a client's input is left unread.
func TestUnreadCommandsForAnotherServerEndTheWait(t *testing.T) {
	t.Parallel()
	m := keeping(t)
	silent, healthy := "INCR "+m.keyOn("c1", 0), "INCR "+m.keyOn("c2", 0)
	waiting, together, later := m.dial(), m.dial(), m.dial()
	m.dial().want(healthy, ":1\r\n")
	rig.Must(t, m.caches[0].Pause())
	waiting.send(silent, silent)
	together.send(silent, healthy)
	later.send(silent)
	rig.Await(t, "all wait", func() bool { return m.waitsForConnections() == 3 })
	m.shortenTimeouts()
	m.awaitStalls(1)
	together.wantNext(replySilent, ":2\r\n")
	later.send(healthy)
	later.wantNext(replySilent, ":3\r\n")

	m.setReplyTimeout(time.Hour)
	rig.Must(t, m.caches[0].Resume())
	waiting.wantNext(":1\r\n")
	waiting.wantNext(":2\r\n")
}

// Guards that the rest of a reply in whose middle the server has fallen silent is not taken for the next one.
func TestTheRestOfAnAbandonedReplyIsDropped(t *testing.T) {
	t.Parallel()
	large := bulk(strings.Repeat("v", relayFrom))
	for name, c := range map[string]struct{ command, reply string }{
		"GET":  {"GET %[1]s", large},
		"MGET": {"MGET %[1]s %[1]s %[2]s", "*2\r\n" + bulk("a") + bulk("long enough to be cut")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := keeping(t)
			silent, healthy := m.keyOn("c1", 0), m.keyOn("c2", 0)
			begun, resume := make(chan struct{}), make(chan struct{})
			server := fake(t, func(args []string) string {
				return map[string]string{name: trickling, "INCR": ":1\r\n"}[args[0]]
			})
			server.trickle = func(conn net.Conn) {
				cut := len(c.reply) - 10
				_, _ = io.WriteString(conn, c.reply[:cut]) // the replies below show a failure
				close(begun)
				select {
				case <-resume:
				case <-t.Context().Done():
				}
				_, _ = io.WriteString(conn, c.reply[cut:])
			}
			m.readdress("c1", server.addr, fakeRunID)
			waiting, spread := m.dial(), m.dial()
			spread.want("SET "+healthy+" h", replyOK)
			spread.send(fmt.Sprintf(c.command, silent, healthy))
			<-begun
			rig.Await(t, "only c1 owes a reply", func() bool { return m.owedByServers() == 1 })
			waiting.send("INCR " + silent)
			rig.Await(t, "both are sent", func() bool { return m.owedByServers() == 2 })
			m.shortenTimeouts()
			if name == "MGET" {
				spread.wantNext(replySilent)
			} else if got := spread.rest(); !strings.HasPrefix(large, got) || got == large {
				t.Errorf("got %d bytes, want the beginning of the value", len(got))
			}
			m.setReplyTimeout(time.Hour)
			close(resume)
			waiting.wantNext(":1\r\n")
		})
	}
}

// Guards that a job queue still waits for its server after its keys have moved there from another one.
func TestAClientsAffinityFollowsItsKeys(t *testing.T) {
	t.Parallel()
	m := keeping(t)
	w, incr := m.dial(), "INCR "+m.keyOn("c2", 0)
	w.want(incr, ":1\r\n")
	content := m.holder.Current().Content()
	content.Epoch++
	content.Caches = content.Caches[:1]
	m.follow(topology.New(content))
	w.want(incr, ":1\r\n")

	rig.Must(t, m.caches[0].Pause())
	w.send(incr)
	rig.Await(t, "the command is sent", func() bool { return m.owedByServers() == 1 })
	m.shortenTimeouts()
	m.awaitStalls(1)
	m.setReplyTimeout(time.Hour)
	rig.Must(t, m.caches[0].Resume())
	w.wantNext(":2\r\n")
}
