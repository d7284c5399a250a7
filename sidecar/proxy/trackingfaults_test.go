package proxy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
)

func (b *bench) trackingCounts() (sum trackingCounts) {
	for _, c := range onLoops(b.server, func(w *worker) trackingCounts { return w.tracker.counts() }) {
		sum = trackingCounts{sum.clients + c.clients, sum.keys + c.keys, sum.items + c.items, sum.prefixes + c.prefixes}
	}
	return sum
}

// awaitLinks waits until no link of any loop is down.
func (b *bench) awaitLinks() {
	b.t.Helper()
	rig.Await(b.t, "all links are ready", func() bool {
		return !slices.Contains(onLoops(b.server, func(w *worker) bool {
			for _, l := range w.tracker.links {
				if !l.ready {
					return false
				}
			}
			return true
		}), false)
	})
}

// killWhere ends the connections of a server whose line in CLIENT LIST has a text.
func killWhere(direct *wire, text string) {
	direct.t.Helper()
	killed := false
	for line := range strings.Lines(direct.do("CLIENT LIST")) {
		if id, ok := strings.CutPrefix(line, "id="); ok && strings.Contains(line, text) {
			direct.want("CLIENT KILL ID "+strings.Fields(id)[0], ":1\r\n")
			killed = true
		}
	}
	if !killed {
		direct.t.Fatalf("no connection has %q", text)
	}
}

// The reply about k waits behind a slow miss while k is written.
func TestAnInvalidationWaitsForTheReplyThatItIsAbout(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 1, nil)
	for _, redirected := range []bool{false, true} {
		load := make(chan struct{})
		m.rows.mu.Lock()
		m.rows.read = func(string) *Row { <-load; return &Row{} }
		m.rows.mu.Unlock()
		listener, options := m.dial(), "OPTIN"
		listener.do("HELLO 3")
		if redirected {
			options += " REDIRECT " + strings.Trim(listener.do("CLIENT ID"), ":\r\n")
		}
		w := m.tracked(options)
		m.direct[0].want("SET k old", replyOK)
		w.send("GET user:1", "CLIENT CACHING YES", "GET k")
		rig.Await(t, "the server has answered", func() bool {
			return slices.ContainsFunc(onLoops(m.server, func(w *worker) bool {
				for t := range w.tracker.clients {
					if t.client.owed == 3 && t.client.tail.done {
						return true
					}
				}
				return false
			}), func(done bool) bool { return done })
		})
		m.direct[0].want("SET k new", replyOK)
		rig.Await(t, "the link has reported the write", func() bool { return m.trackingCounts().items == 0 })
		listener.wantPushes()
		close(load)
		w.wantNext("_\r\n", replyOK, bulk("old"))
		if redirected {
			w = listener
		}
		w.wantNext(invalidation("k"))
	}
}

func TestALostConnectionFlushesTheClientsConcerned(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	first, second := m.keyOn("c1", 0), m.keyOn("c2", 0)
	concerned, other := m.tracked(""), m.tracked("")
	other.want("GET "+second, "_\r\n")
	for _, connection := range []string{"flags=t ", " name= "} { // those that read; the links, which have no name
		m.awaitLinks()
		concerned.want("GET "+first, "_\r\n")
		m.direct[0].want("CLIENT SETNAME test", replyOK)
		killWhere(m.direct[0], connection)
		concerned.wantNext(flushPush)
	}
	m.awaitLinks()
	concerned.want("GET "+first, "_\r\n")
	concerned.wantPushes()
	m.direct[0].want("SET "+first+" 1", replyOK)
	concerned.wantPushes(invalidation(first))

	concerned.want("GET "+first, bulk("1"))
	all := m.tracked("BCAST")
	if err := m.caches[0].Kill(); err != nil {
		t.Fatal(err)
	}
	concerned.wantNext(flushPush)
	all.wantNext(flushPush)
	other.wantPushes()
	m.tracked("") // a server that is down keeps no client from connecting
}

// A server that has gone silent closes no connection.
func TestASilentServerFlushesItsClients(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	w := b.tracked("")
	w.want("GET k", "_\r\n")
	if err := b.caches[0].Pause(); err != nil {
		t.Fatal(err)
	}
	cfg := *b.server.live()
	cfg.ReplyTimeout = 50 * time.Millisecond
	onLoops(b.server, func(w *worker) bool {
		b.server.current.Store(&cfg)
		for _, l := range w.tracker.links {
			if l.up.timer != nil {
				l.up.timer.Reset(0)
			}
		}
		return true
	})
	w.wantNext(flushPush)
}

// The key does not exist, so its old server deletes nothing.
func TestAHandOverFlushesTheClientsConcerned(t *testing.T) {
	t.Parallel()
	for _, db := range []int{0, 1} {
		t.Run(fmt.Sprint("database ", db), func(t *testing.T) {
			t.Parallel()
			m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
			key := m.keyOn("c1", 0)
			concerned, other := m.tracked(""), m.tracked("")
			concerned.wantAll(fmt.Sprint("SELECT ", db), replyOK, "GET "+key, "_\r\n")
			other.wantAll("SELECT 2", replyOK, "GET other", "_\r\n")
			if db == 0 {
				m.follow(m.holder.Current().MoveDatabase(0, "c2"))
			} else {
				m.follow(m.holder.Current().MoveDatabase(1, "c2"))
			}
			m.handOver()
			concerned.wantNext(flushPush)
			other.wantPushes()
			concerned.want("GET "+key, "_\r\n")
			m.directIn("c2", db).want("SET "+key+" 1", replyOK)
			concerned.wantPushes(invalidation(key))
		})
	}
}

func TestAQueuedFlushOfDatabase0IsReportedAsOne(t *testing.T) {
	t.Parallel()
	w := withDatabases(t, map[int]string{0: "c1"}).tracked("")
	w.wantAll("SET k 1", replyOK, "GET k", bulk("1"))
	w.wantAll("MULTI", replyOK, "FLUSHDB", replyQueued, "EXEC", "*1\r\n"+replyOK)
	w.wantPushes(flushPush)
}

func TestAFullTableInvalidates(t *testing.T) {
	t.Parallel()
	b := start(t, 2, nil)
	const room, read = 10, 50
	onLoops(b.server, func(w *worker) bool { w.tracker.maxBytes = room * (claimBytes + len("k00")); return true })
	w := b.tracked("")
	var keys []string
	for i := range read {
		keys = append(keys, fmt.Sprintf("k%02d", i))
	}
	w.wantPrefix("MGET "+strings.Join(keys, " "), "*50\r\n")
	dropped := w.pushes()
	if n := b.trackingCounts().items; n != room || len(dropped) != read-room {
		t.Fatalf("%d keys are tracked, and %d were invalidated", n, len(dropped))
	}
	var rest []string
	writer := b.dial()
	for _, key := range keys {
		writer.want("SET "+key+" 1", replyOK)
		if !slices.Contains(dropped, invalidation(key)) {
			rest = append(rest, invalidation(key))
		}
	}
	w.wantPushes(rest...)
	w.want("CONFIG SET tracking-table-max-keys 4", replyOK) // two for each loop
	w.want("CONFIG GET tracking-table-max-keys", "%1\r\n"+bulk(trackingKeysSetting)+bulk("4"))
	w.wantPrefix("MGET a b c", "*3\r\n")
	if dropped := w.pushes(); len(dropped) != 1 {
		t.Errorf("invalidations %q, want one", dropped)
	}
	_ = w.conn.Close() // the test's end closes it again
	rig.Await(t, "nothing is left of the client", func() bool { return b.trackingCounts() == trackingCounts{} })
}

func TestConnectionsThatCarryTrackingAreNotIdle(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, func(c *Config) { c.UpstreamIdle = 20 * time.Millisecond })
	tracked, untracked := m.keyOn("c1", 0), m.keyOn("c2", 0)
	w := m.tracked("OPTIN")
	w.wantAll("CLIENT CACHING YES", replyOK, "GET "+tracked, "_\r\n", "GET "+untracked, "_\r\n")
	rig.Await(t, "the later connection is closed as idle", func() bool { return len(callersAt(m.direct[1])) == 0 })
	w.wantPushes()
	m.direct[0].want("SET "+tracked+" 1", replyOK)
	w.wantPushes(invalidation(tracked))
}

func TestAServerThatForbidsTrackingIsNamed(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	for _, forbidden := range []string{"client|tracking", "client|caching"} {
		m.direct[1].want("ACL SETUSER default +@all -"+forbidden, replyOK)
		w := m.dial() // of the other loop each time, which has no link yet
		w.wantPrefix("CLIENT TRACKING ON",
			"-ERR CLIENT TRACKING is not available, because cache server c2 refuses it (NOPERM")
		w.wantAll("CLIENT GETREDIR", ":-1\r\n", "GET "+m.keyOn("c2", 0), "$-1\r\n")
		m.direct[1].want("ACL SETUSER default +@all", replyOK)
		w.want("CLIENT TRACKING ON", replyOK)
	}
}

func TestReadsThatCannotBeArmedAreInvalidatedAtOnce(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	w := b.tracked("")
	w.wantAll("WATCH k", replyOK, "MULTI", replyOK, "GET k", replyQueued, "EXEC", "*1\r\n_\r\n")
	w.wantNext(invalidation("k"))
	w.want("XREAD BLOCK 50 STREAMS s 0", "_\r\n")
	w.wantNext(invalidation("s"))
}

func TestNoLoopLosesNoInvalidation(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.Loops = 1 })
	quiet, other := b.tracked("NOLOOP"), b.tracked("")
	for _, write := range []string{"SET k 1", "EVAL 'return redis.call([[set]], [[k]], 2)' 1 {k}other"} {
		quiet.pushes()
		quiet.do("GET k")
		other.do("GET k")
		quiet.want(write, replyOK)
		other.wantPushes(invalidation("k"))
		if write == "SET k 1" {
			quiet.wantPushes()
		}
	}
	quiet.pushes()
	quiet.want("GET k", bulk("2"))
	quiet.wantPrefix("HSET k f 1", "-WRONGTYPE") // it changes nothing, and the client's copy is no longer tracked
	quiet.wantNext(flushPush)

	// The server reports both writes of the pipeline as one.
	all := b.tracked("BCAST NOLOOP")
	all.send("SET k mine", "EVAL 'return redis.call([[set]], [[k]], [[changed]])' 1 k")
	all.wantNext(replyOK, replyOK, invalidation("k"))
}

func TestClientListShowsTracking(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	target := b.dial()
	id := strings.Trim(target.do("CLIENT ID"), ":\r\n")
	w := b.tracked("BCAST REDIRECT " + id)
	shows := func(flags, redirect string) {
		t.Helper()
		got := w.do("CLIENT INFO")
		if !strings.Contains(got, " flags="+flags+" ") || !strings.Contains(got, " redir="+redirect+" ") {
			t.Errorf("%q, want flags=%s and redir=%s", got, flags, redirect)
		}
	}
	shows("tB", id)
	target.want("QUIT", replyOK)
	b.dial().want("SET k 1", replyOK)
	w.wantNext(">2\r\n" + bulk("tracking-redir-broken") + ":" + id + "\r\n")
	shows("tRB", id)
	w.want("RESET", "+RESET\r\n")
	shows("N", "-1")
}

// Clients keep what they read until it is invalidated, while others write and connections to the servers are cut. In
// the end each kept value must be the server's.
func TestNoClientKeepsAnOldValue(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	const keys, rounds = 6, 300
	readers := []*wire{m.tracked(""), m.tracked(""), m.tracked("BCAST PREFIX k")}
	kept := make([]map[string]string, len(readers))
	drop := func(kept map[string]string, push string) {
		v, _, _ := resp.Decode([]byte(push))
		if v.Elems[1].Null {
			clear(kept)
		}
		for _, key := range v.Elems[1].Elems {
			delete(kept, key.Text)
		}
	}
	writer := m.dial()
	for round := range rounds {
		var wg sync.WaitGroup
		for i, w := range readers {
			if kept[i] == nil {
				kept[i] = map[string]string{}
			}
			for k := range keys {
				w.send(fmt.Sprint("GET k", k))
			}
			wg.Go(func() {
				for k := 0; k < keys; {
					switch frame, err := w.tryReply(); {
					case err != nil:
						t.Error(err)
						return
					case frame[0] == '>':
						drop(kept[i], frame)
					default:
						if frame[0] != '-' {
							kept[i][fmt.Sprint("k", k)] = frame
						}
						k++
					}
				}
			})
		}
		if round%100 == 50 {
			m.direct[round/100%2].do("CLIENT KILL TYPE normal")
			for k := range keys {
				writer.awaitServer(fmt.Sprint("k", k))
			}
		}
		key := fmt.Sprint("k", round%keys)
		writer.want("SET "+key+" "+strconv.Itoa(round), replyOK)
		wg.Wait()
		for i, w := range readers {
			rig.Await(t, "the old value is dropped", func() bool {
				for _, push := range w.pushes() {
					drop(kept[i], push)
				}
				value, keeps := kept[i][key]
				return !keeps || value == bulk(strconv.Itoa(round))
			})
		}
	}
}
