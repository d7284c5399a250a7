package proxy

import (
	"slices"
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

func TestAKeepServerOfASpreadDatabaseIsWaitedForAlone(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, automatic).place(nil)
	content := m.holder.Current().Content()
	content.Epoch++
	content.Caches[0].PlainKeys = topology.Keep
	m.follow(topology.New(content))
	waiting, incr := m.dial(), "INCR "+m.keyOn("c1", 0)
	waiting.want(incr, ":1\r\n")
	rig.Must(t, m.caches[0].Pause())
	waiting.send(incr)
	rig.Await(t, "the command is sent", func() bool { return m.owedByServers() == 1 })
	m.shortenTimeouts()
	m.awaitStalls(1)
	m.setReplyTimeout(time.Hour)
	m.dial().want("INCR "+m.keyOn("c2", 0), ":1\r\n")
	rig.Must(t, m.caches[0].Resume())
	waiting.wantNext(":2\r\n")
}
