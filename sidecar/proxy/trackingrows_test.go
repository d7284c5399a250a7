package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/resp"
	"ringside/shard"
	"ringside/sidecar/topology"
)

// entryOf returns a connection to the server of a row's entry, and the entry's name.
func (m *motion) entryOf(key string) (*wire, string) {
	m.t.Helper()
	t := m.holder.Current()
	l, err := t.Locate(m.server.deps.Keyspaces, []byte(key))
	if err != nil {
		m.t.Fatal(err)
	}
	name := cache.AppendName(nil, t.Generation(l.CacheVnode), t.Flush(*l.ShardVnode), []byte(key))
	return m.serverOf(l.Cache), string(name)
}

// clean deletes a row's entry, as a writer does.
func (m *motion) clean(key string) {
	m.t.Helper()
	server, name := m.entryOf(key)
	server.want("DEL "+name, ":1\r\n")
}

// loadBy has the next misses call load on the test's goroutine, while the read waits.
func (m *motion) loadBy(read func(), load func() Row) {
	asked, answer := make(chan struct{}), make(chan Row)
	m.rows.mu.Lock()
	m.rows.read = func(string) *Row {
		asked <- struct{}{}
		row := <-answer
		return &row
	}
	m.rows.mu.Unlock()
	read()
	<-asked
	answer <- load()
}

// awaitChecks waits until the loaded rows have been compared with their entries.
func (m *motion) awaitChecks() {
	rig.Await(m.t, "no connection owes a reply", func() bool {
		return slices.Max(onLoops(m.server, func(w *worker) (owed int) {
			for _, u := range w.upstreams {
				owed += u.owes()
			}
			return owed
		})) == 0
	})
}

const trackedRow = `{"id":1,"name":"Ann"}`

func TestAHitOfARowIsTracked(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	for _, proto := range []string{"2", "3"} {
		listener := m.dial()
		listener.do("HELLO 3")
		w := m.tracked("REDIRECT " + strings.Trim(listener.do("CLIENT ID"), ":\r\n"))
		w.do("HELLO " + proto)
		for _, commands := range [][]string{
			{"GET user:1"}, {"HGETALL user:1"}, {"EXISTS user:1"}, {"PTTL user:1"}, {"MGET a user:1 b"},
			{"MULTI", "PTTL user:1", "GET user:1", "EXEC"}, {"MULTI", "PTTL a", "PTTL user:1", "MGET a user:1", "EXEC"},
		} {
			for _, kind := range []cache.EntryKind{cache.KindValue, cache.KindAbsent} {
				m.put("user:1", trackedRow, kind)
				for _, command := range commands {
					w.do(command)
				}
				w.wantPushes()
				listener.wantPushes()
				m.clean("user:1")
				listener.wantNext(invalidation("user:1"))
			}
		}
	}
	if n := m.rows.asked(); n != 0 {
		t.Errorf("%d reads went past the cache", n)
	}
}

func TestAMissOfARowIsTrackedOrInvalidated(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	w := m.tracked("")
	for _, read := range []struct {
		commands []string
		replies  []string
	}{
		{[]string{"GET user:1"}, []string{bulk(trackedRow)}},
		{[]string{"MGET user:1 a"}, []string{"*2\r\n" + bulk(trackedRow) + "_\r\n"}},
		{[]string{"EXISTS user:1 a"}, []string{":1\r\n"}},
		{
			[]string{"MULTI", "PTTL user:1", "HGET user:1 name", "EXEC"},
			[]string{replyOK, replyQueued, replyQueued, "*2\r\n:-1\r\n" + bulk("Ann")},
		},
	} {
		// What the entry is when the load ends. Only the first lets the client keep the row.
		for i, entry := range []struct {
			kind cache.EntryKind
			body string
		}{{cache.KindValue, trackedRow}, {cache.KindValue, `{"id":1}`}, {cache.KindAbsent, ""}, {cache.KindPoison, ""}, {}} {
			m.loadBy(func() { w.send(read.commands...) }, func() Row {
				m.put("user:1", "", cache.KindLease)
				m.tracked("").pushes() // one for each loop: the report of the lease has come
				m.tracked("").pushes()
				if entry.kind == cache.KindMalformed {
					m.clean("user:1")
				} else {
					m.put("user:1", entry.body, entry.kind)
				}
				return Row{Found: true, Body: []byte(trackedRow)}
			})
			w.wantNext(read.replies...)
			if i == 0 {
				m.awaitChecks()
				w.wantPushes()
				m.clean("user:1")
			}
			w.wantNext(invalidation("user:1"))
			server, name := m.entryOf("user:1")
			server.do("DEL " + name)
			w.wantPushes()
		}
	}
}

func TestRowsWhoseEntriesGoOutOfUse(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	m.rows.set("user:1", trackedRow)
	rows, plain := m.tracked(""), m.tracked("")
	rowPrefix, plainPrefix := m.tracked("BCAST PREFIX user:"), m.tracked("BCAST PREFIX flag:")
	plain.want("GET a", "_\r\n")

	m.put("user:1", trackedRow, cache.KindValue)
	rowPrefix.wantPushes(invalidation("user:1"))
	rows.want("GET user:1", bulk(trackedRow))
	m.follow(topology.FlushKeyspaces(m.holder.Current(), "title"))
	rows.wantNext(flushPush)
	rowPrefix.wantNext(flushPush)

	rows.want("GET user:1", bulk(trackedRow))
	l, err := m.holder.Current().Locate(testKeyspaces(t), []byte("user:1"))
	if err != nil {
		t.Fatal(err)
	}
	view, _ := m.shards.confirmation.View()
	m.shards.confirmation.Confirm(view, time.Now().Add(time.Hour), shard.Withhold([]uint16{l.CacheVnode}))
	rows.wantNext(flushPush)
	rowPrefix.wantNext(flushPush)
	for _, w := range []*wire{rows, rowPrefix} { // past the cache, which has an entry that no writer could reach
		w.want("GET user:1", bulk(trackedRow))
		w.wantNext(invalidation("user:1"))
	}
	plain.wantPushes()
	plainPrefix.wantPushes()
}

// Guards P3: a client keeps no row that the sidecar itself has stopped serving.
func TestALapsedConfirmationFlushesTrackedRows(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil).place(nil)
	m.put("user:1", trackedRow, cache.KindValue)
	view, _ := m.shards.confirmation.View()
	m.shards.confirmation.Forget()
	confirm := func() { m.shards.confirmation.Confirm(view, time.Now(), nil) }
	confirm()
	cutOff := rig.Background(t, 10*time.Millisecond, confirm)
	rows := m.tracked("")
	rows.want("GET user:1", bulk(trackedRow))
	cutOff()
	rows.wantNext(flushPush)
}

func TestBroadcastHidesReservedNames(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	all, whole := m.tracked("BCAST"), m.tracked("BCAST PREFIX r")
	whole.want("SELECT 1", replyOK)
	m.direct[0].want("SET rs:writable 1", replyOK)
	m.put("user:1", trackedRow, cache.KindValue)
	m.in(1).want("SET rs:mine 1", replyOK)
	all.wantPushes(invalidation("user:1"))
	whole.wantPushes(invalidation("rs:mine"))
}

func TestTransactionsThatOnlyRead(t *testing.T) {
	t.Parallel()
	b := start(t, 2, nil)
	b.rows.set("user:1", trackedRow)
	b.put("user:2", `{"id":2}`, cache.KindValue)
	one, other := b.keyOn("c1", 0), b.keyOn("c2", 0)
	untracked, tracked := b.dial(), b.tracked("OPTIN")
	untracked.do("HELLO 3")
	untracked.want("MSET "+one+" 1 "+other+" 2", replyOK)
	const row, crossSlot = "-ERR user:1 cannot be used with MULTI or WATCH", "-CROSSSLOT"
	for _, c := range []struct {
		w        *wire
		commands string
		// refusal is that of the last command; if there is none, reply is that of EXEC.
		refusal, reply string
	}{
		{untracked, "TTL user:1; HGET user:1 name; HMGET user:1 id x; EXISTS user:1", "",
			"*4\r\n:-1\r\n" + bulk("Ann") + "*2\r\n" + bulk("1") + "_\r\n:1\r\n"},
		{untracked, "PTTL user:3; GET user:3", "", "*2\r\n:-2\r\n_\r\n"},
		{tracked, "PTTL " + one + "; PTTL " + other + "; PTTL user:1; MGET " + one + " " + other + " user:1 user:2", "",
			"*4\r\n:-1\r\n:-1\r\n:-1\r\n*4\r\n" + bulk("1") + bulk("2") + bulk(trackedRow) + bulk(`{"id":2}`)},
		{tracked, "SET user:1 {}", row, ""},
		{tracked, "GET user:1; HSET user:1 name Bo", row, ""},
		{tracked, "GET user:1; DEL user:1", row, ""},
		{tracked, "GET user:1; SET " + one + " 3", row, ""},
		{tracked, "GET user:1; GET user:2", row, ""},
		{tracked, "GET user:1; LLEN user:1", row, ""},
		{tracked, "GET " + one + "; GET " + other, crossSlot, ""},
		{tracked, "PTTL " + one + "; GET " + other + "; INCR " + other, crossSlot, ""},
		{untracked, "PTTL " + one + "; GET " + other, crossSlot, ""},
	} {
		c.w.want("MULTI", replyOK)
		commands := strings.Split(c.commands, "; ")
		for i, command := range commands {
			if i == len(commands)-1 && c.refusal != "" {
				c.w.wantPrefix(command, c.refusal)
				c.reply = refusalOf(errExecAbort)
			} else {
				c.w.want(command, replyQueued)
			}
		}
		c.w.want("EXEC", c.reply)
	}
	if b.rows.writes != 0 || b.rows.asked() != 3 {
		t.Errorf("%d writes and %d loads, want none, and one load for each transaction", b.rows.writes, b.rows.asked())
	}
}

// The first element of the array is there long before the last.
func TestNoMessageComesInsideTheReplyToATransaction(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	w := m.tracked("OPTIN")
	w.do("SUBSCRIBE news")
	w.wantAll("MULTI", replyOK, "PTTL a", replyQueued, "MGET a user:1", replyQueued)
	m.loadBy(func() { w.send("EXEC", "ECHO after") }, func() Row {
		m.dial().want("PUBLISH news x", ":1\r\n")
		w.wantNext(">3\r\n" + bulk("message") + bulk("news") + bulk("x"))
		return Row{}
	})
	w.wantNext("*2\r\n:-2\r\n*2\r\n_\r\n_\r\n", bulk("after"))
}

func TestRowReadsAreTheCommandsThatReadRows(t *testing.T) {
	t.Parallel()
	for _, c := range newCommands().list {
		_, listed := rowReads[c.info.Name]
		if reads := c.row != nil && c.info.Flags.Has(resp.FlagReadonly); reads != listed {
			t.Errorf("%s reads rows: %v, and is in rowReads: %v", c.info.Name, reads, listed)
		}
	}
}

func TestWidenCover(t *testing.T) {
	t.Parallel()
	var many []string
	for i := range maxCover + 1 {
		many = append(many, fmt.Sprintf("p%03d", i))
	}
	for _, c := range []struct{ cover, prefixes, want []string }{
		{nil, []string{"b", "a"}, []string{"a", "b"}},
		{[]string{"a"}, []string{"ab", "a"}, []string{"a"}},
		{[]string{"ab", "ac", "b"}, []string{"a"}, []string{"a", "b"}},
		{[]string{"a"}, []string{""}, []string{""}},
		{nil, many, []string{""}},
	} {
		if got := widenCover(c.cover, c.prefixes); !slices.Equal(got, c.want) {
			t.Errorf("%q and %q: %q, want %q", c.cover, c.prefixes, got, c.want)
		}
	}
}
