package proxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
	"ringside/sidecar/topology"
)

// withDatabases starts a proxy before two servers in a cluster of format 2, with whole databases on the given servers.
func withDatabases(t testing.TB, on map[int]string) *motion {
	t.Helper()
	return inMotion(t, 2, nil).place(on)
}

// place makes the cluster one of format 2, with whole databases on the given servers.
func (m *motion) place(on map[int]string) *motion {
	m.t.Helper()
	content := m.holder.Current().Content()
	content.Epoch++
	content.Format, content.ID = topology.Format2, "9f86d081884c7d65"
	for n, server := range on {
		content.Databases = append(content.Databases, topology.Database{Number: n, Server: server, First: server})
	}
	slices.SortFunc(content.Databases, func(a, b topology.Database) int { return a.Number - b.Number })
	m.follow(topology.New(content))
	return m
}

// in returns a connection to the proxy that has selected a database.
func (m *motion) in(db int) *wire {
	w := m.dial()
	w.want(fmt.Sprint("SELECT ", db), replyOK)
	return w
}

// directIn returns a connection to a database of a server, past the proxy.
func (m *motion) directIn(server string, db int) *wire {
	w := dial(m.t, m.caches[m.holder.Current().CacheIndex(server)].Addr())
	w.want(fmt.Sprint("SELECT ", db), replyOK)
	return w
}

const (
	replyOK     = "+OK\r\n"
	replyQueued = "+QUEUED\r\n"
)

func refusalOf(r resp.Refusal) string { return "-" + string(r) + "\r\n" }

// wantAll sends commands in one write, and compares the reply to each with the text that follows it in the list.
func (w *wire) wantAll(pairs ...string) {
	w.t.Helper()
	var commands []string
	for pair := range slices.Chunk(pairs, 2) {
		commands = append(commands, pair[0])
	}
	w.send(commands...)
	for pair := range slices.Chunk(pairs, 2) {
		if got := w.reply(); got != pair[1] {
			w.t.Errorf("%s: %q, want %q", pair[0], got, pair[1])
		}
	}
}

func (w *wire) wantPrefix(command, prefix string) {
	w.t.Helper()
	if got := w.do(command); !strings.HasPrefix(got, prefix) {
		w.t.Errorf("%s: %q, want %q at its beginning", command, got, prefix)
	}
}

func TestParseDatabase(t *testing.T) {
	first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		arg  string
		in   *topology.Topology
		want int
		err  error
	}{
		{"0", first, 0, nil}, {"15", nil, 15, nil}, {"1", first, 0, errDatabaseFormat}, {"16", nil, 0, errDatabase},
		{"-1", nil, 0, errDatabase}, {"+1", nil, 0, errNumber}, {"01", nil, 0, errNumber}, {"", nil, 0, errNumber},
	} {
		if got, err := parseDatabase([]byte(c.arg), c.in); got != c.want || err != c.err {
			t.Errorf("%q: %d, %v; want %d, %v", c.arg, got, err, c.want, c.err)
		}
	}
}

// A whole database is its server's database of that number: it has any names, no rows, and no keys of other databases.
func TestAWholeDatabaseIsItsServersOwn(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c2", 2: "c1"})
	m.rows.set("user:1", `{"id":1}`)
	m.dial().wantAll(
		"SET k zero", replyOK,
		"SELECT 1", replyOK,
		"MSETNX k one user:1 plain rs:ring mine", ":1\r\n",
		"EVAL 'return redis.call([[dbsize]])' 0", ":3\r\n",
		"SELECT 2", replyOK,
		"GET k", "$-1\r\n",
		"SELECT 0", replyOK,
		"GET k", bulk("zero"),
		"GET user:1", bulk(`{"id":1}`),
		"SELECT 1", replyOK,
		"GET user:1", bulk("plain"),
		"RESET", "+RESET\r\n",
		"GET k", bulk("zero"),
	)
	m.directIn("c2", 1).want("MGET k rs:ring", "*2\r\n"+bulk("one")+bulk("mine"))
	m.directIn("c1", 1).want("DBSIZE", ":0\r\n")
	if line := m.in(2).do("CLIENT INFO"); !strings.Contains(line, " db=2 ") {
		t.Errorf("CLIENT INFO: %q", line)
	}
}

func TestAfterARefusedSelectNoDataIsTouched(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		m       *motion
		selects string
		refusal resp.Refusal
	}{
		"out of range": {withDatabases(t, nil), "SELECT 16", errDatabase},
		"format 1":     {inMotion(t, 1, nil), "SELECT 1", errDatabaseFormat},
	} {
		t.Run(name, func(t *testing.T) {
			refused := refusalOf(errUnselected)
			c.m.dial().wantAll(
				"SET k v", replyOK,
				c.selects, refusalOf(c.refusal),
				"FLUSHDB", refused, "FLUSHALL", refused, "DEL k", refused, "GET user:1", refused, "BLPOP k 0", refused,
				"WATCH k", refused, "EVAL 'return 1' 0", refused, "SCAN 0", refused,
				"MULTI", replyOK, "DEL k", refused, "EXEC", refusalOf(errExecAbort),
				"PING", "+PONG\r\n",
				"SELECT 0", replyOK,
				"MULTI", replyOK, c.selects, replyQueued, "DEL k", refused, "EXEC", refusalOf(errExecAbort),
				"MULTI", replyOK, c.selects, replyQueued, "EXEC", "*1\r\n"+refusalOf(c.refusal), "DEL k", refused,
				"SELECT 0", replyOK,
				"GET k", bulk("v"),
			)
		})
	}
}

func TestFlushesKeepToTheirDatabases(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
	unknown := m.directIn("c1", 7)
	unknown.want("SET k v", replyOK)
	clients := []*wire{m.in(0), m.in(1), m.in(2)}
	for _, c := range []struct {
		db      int
		command string
		left    string
	}{{0, "FLUSHDB", "011"}, {1, "FLUSHDB", "101"}, {0, "FLUSHALL", "000"}, {2, "FLUSHALL SYNC", "000"}} {
		for _, w := range clients {
			w.want("SET k v", replyOK)
		}
		clients[c.db].want(c.command, replyOK)
		for db, w := range clients {
			if got, want := w.do("DBSIZE"), ":"+c.left[db:db+1]+"\r\n"; got != want {
				t.Errorf("after %s in %d, database %d has %q keys, want %q", c.command, c.db, db, got, want)
			}
		}
	}
	unknown.want("DBSIZE", ":1\r\n")
}

func TestCommandsAcrossDatabases(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c1", 3: "c2"})
	w := m.in(1)
	w.wantAll(
		"MSET a 1 b 2", replyOK, "MOVE a 2", ":1\r\n", "COPY b c DB 2", ":1\r\n", "SWAPDB 1 2", replyOK,
		"MGET a b c", "*3\r\n"+bulk("1")+"$-1\r\n"+bulk("2"),
		"MOVE a 16", refusalOf(errDatabase), "SWAPDB 0 1", refusalOf(errSwapZero),
		"MOVE a x", refusalOf(errNumber),

		"MULTI", replyOK, "SET t 1", replyQueued, "SELECT 2", replyQueued, "SET t 2", replyQueued, "GET b", replyQueued,
		"EXEC", "*4\r\n"+replyOK+replyOK+replyOK+bulk("2"), "GET t", bulk("2"),
		"MULTI", replyOK, "SELECT 3", replyQueued, "SET t 3", replyQueued, "DISCARD", replyOK, "GET t", bulk("2"),
	)
	m.in(1).want("GET t", bulk("1")) // the shared connection is in its own database again
	w.wantPrefix("MOVE t 3", "-ERR databases 2 and 3 are on different cache servers; `ringside database move 3 --to c1`")
	w.wantPrefix("COPY t u DB 0", "-ERR database 0 is spread")
	w.wantAll("MULTI", replyOK, "GET t", replyQueued, "SELECT 3", replyQueued)
	w.wantPrefix("GET t", "-ERR databases 2 and 3 are on different")
	w.wantAll("EXEC", refusalOf(errExecAbort), "GET t", bulk("2"))

	// A transaction that does not run selects nothing.
	w.want("WATCH t", replyOK)
	m.in(2).want("SET t changed", replyOK)
	w.wantAll("MULTI", replyOK, "SELECT 1", replyQueued, "DEL t", replyQueued, "EXEC", "*-1\r\n", "GET t", bulk("changed"))

	m.follow(m.holder.Current().MoveDatabase(1, "c2"))
	w.wantPrefix("MOVE t 1", "-TRYAGAIN database 1 is moving")
}

func TestDatabase0Whole(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{0: "c2", 1: "c2"})
	m.rows.set("user:1", `{"id":1}`)
	m.direct[1].want("SET rs:own x", replyOK)
	w := m.dial()
	w.wantAll(
		"RPUSH list a", ":1\r\n", "WATCH list", replyOK, "WATCH other", replyOK,
		"MULTI", replyOK, "RENAME list l", replyQueued, "KEYS *", replyQueued, "DBSIZE", replyQueued,
		"RANDOMKEY", replyQueued, "SCAN 0", replyQueued,
		"EXEC", "*5\r\n"+replyOK+"*1\r\n"+bulk("l")+":1\r\n"+bulk("l")+"*2\r\n"+bulk("0")+"*1\r\n"+bulk("l"),
		"SET of:a found", replyOK, "SORT l BY nosort GET of:*", "*1\r\n"+bulk("found"),
		"BLPOP none l 0", "*2\r\n"+bulk("l")+bulk("a"),
		"EVAL 'return redis.call([[get]], [[of:a]])' 0", bulk("found"),
		"GET user:1", bulk(`{"id":1}`),
		"MULTI", replyOK, "FLUSHDB", replyQueued, "RANDOMKEY", replyQueued, "EXEC", "*2\r\n"+replyOK+"$-1\r\n",
	)
	m.direct[1].want("KEYS *", "*1\r\n"+bulk("rs:own"))
	other := m.in(1)
	other.wantAll("MSET k 1 user:2 2 rs:own 3", replyOK, "MOVE k 0", ":1\r\n")
	other.wantPrefix("MOVE user:2 0", "-ERR MOVE does not apply to user:2")
	other.wantPrefix("MOVE rs:own 0", "-ERR keys that begin with rs:")

	// What needs a whole database is refused once that is being spread, and nothing of it runs.
	w.wantAll("MULTI", replyOK, "SET a 1", replyQueued, "SET b 1", replyQueued)
	m.follow(m.holder.Current().SpreadDatabase0())
	w.wantAll("EXEC", refusalOf(errCrossSlot), "RENAME k b", refusalOf(errCrossSlot), "EXISTS a b", ":0\r\n")
}

// Database 0 takes keys of any tag together only when the last of them has arrived on its server.
func TestDatabase0IsWholeOnceAllKeysAreHandedOver(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	w := m.dial()
	m.mark()
	m.follow(m.holder.Current().MoveDatabase(0, "c1"))
	w.want("MSETNX a 1 b 2", refusalOf(errCrossSlot))
	m.handOver()
	rig.Await(t, "the database is whole", func() bool { return w.do("MSETNX a 1 b 2") == ":1\r\n" })
}

// While a database's hand-over is held, no command of any kind reaches it. Then all go to the new server.
func TestAMovingDatabaseIsHeld(t *testing.T) {
	t.Parallel()
	for _, db := range []int{0, 1} {
		t.Run(fmt.Sprint("database ", db), func(t *testing.T) {
			t.Parallel()
			m := withDatabases(t, map[int]string{db: "c1", 2: "c1"})
			from, to := m.directIn("c1", db), m.directIn("c2", db)
			blocked, watching := m.in(db), m.in(db)
			watching.want("WATCH a b", replyOK)
			blocked.send("BLPOP q1 q2 0")
			m.mark()
			m.follow(m.holder.Current().MoveDatabase(db, "c2"))
			m.in(db).want("INCR n", ":1\r\n")
			m.step(topology.Open)
			m.rollCall(topology.Held)
			m.step(topology.Held)
			m.rollCall(topology.Handed)

			script := "EVAL 'return redis.call([[incr]], [[n]])' 0"
			var held []*wire
			for _, commands := range [][]string{{"INCR n"}, {script}, {"MULTI", script, "EXEC"}, {"MULTI", "INCR n", "GET m", "EXEC"}} {
				w := m.in(db)
				w.send(commands...)
				for range len(commands) - 1 {
					w.reply()
				}
				held = append(held, w)
			}
			rig.Await(t, "all commands wait", func() bool {
				waiting := 0
				for _, n := range onLoops(m.server, func(w *worker) int { return len(w.change.gate.waiting) }) {
					waiting += n
				}
				return waiting == len(held)+1
			})
			m.in(2).want("INCR n", ":1\r\n") // another database of the server is served
			m.step(topology.Handed)
			for _, w := range held {
				if got := w.reply(); got[0] == '-' {
					t.Error(got)
				}
			}
			from.want("GET n", bulk("1"))
			to.want("GET n", bulk("4"))
			to.want("RPUSH q2 job", ":1\r\n")
			if got, want := blocked.reply(), "*2\r\n"+bulk("q2")+bulk("job"); got != want {
				t.Errorf("BLPOP: %q, want %q", got, want)
			}
			watching.wantAll("MULTI", replyOK, "SET a 1", replyQueued, "EXEC", "*-1\r\n")
		})
	}
}

func TestAScanBeginsAgainWhenItsDatabaseMoves(t *testing.T) {
	t.Parallel()
	const keys = 500
	m := withDatabases(t, map[int]string{1: "c1"})
	for _, server := range []string{"c1", "c2"} {
		m.directIn(server, 1).want(fmt.Sprintf("EVAL 'for i = 1, %d do redis.call([[set]], i, i) end' 0", keys), "$-1\r\n")
	}
	w, seen, cursor := m.in(1), map[string]bool{}, "0"
	for page := 0; page == 0 || cursor != "0"; page++ {
		if page == 20 {
			m.follow(m.holder.Current().MoveDatabase(1, "c2"))
			m.handOver()
		}
		reply, _, err := resp.Decode([]byte(w.do("SCAN " + cursor)))
		if err != nil || len(reply.Elems) != 2 {
			t.Fatalf("%+v, %v", reply, err)
		}
		cursor = reply.Elems[0].Text
		for _, name := range reply.Elems[1].Elems {
			seen[name.Text] = true
		}
	}
	if len(seen) != keys {
		t.Errorf("%d keys were seen, want %d", len(seen), keys)
	}
}

func TestADatabaseGetsItsServerAtItsFirstUse(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	var fails atomic.Bool
	place := func(_ context.Context, n int) error {
		if fails.Load() {
			return errors.New("the catalog is away")
		}
		next, err := m.holder.Current().PlaceDatabase(n, "c2")
		if err == nil {
			m.holder.Publish(next)
		}
		return err
	}
	m.server.deps.PlaceDatabase = place
	onLoops(m.server, func(*worker) bool { return true }) // orders the write before the loops' reads
	w := m.in(5)
	fails.Store(true)
	unplaced := "-TRYAGAIN nothing has run in database 5: the catalog is away\r\n"
	w.wantAll("SET k v", unplaced, "MULTI", replyOK, "SET k v", unplaced, "EXEC", refusalOf(errExecAbort))
	fails.Store(false)
	w.wantAll("INCR k", ":1\r\n", "INCR k", ":2\r\n")
	m.directIn("c2", 5).want("GET k", bulk("2"))
}

// A server that refuses SELECT must not get the commands behind it, which would run in its database 0.
func TestNothingIsSentBeforeTheServerHasSelected(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	m.direct[0].want("ACL SETUSER default -select", replyOK)
	m.in(1).wantPrefix("SET k v", "-CACHEDOWN c1 SELECT 1 refused: NOPERM")
	m.direct[0].want("DBSIZE", ":0\r\n")
}

func TestAWholeDatabaseNeedsNoOtherServer(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c2"})
	if err := m.caches[0].Kill(); err != nil {
		t.Fatal(err)
	}
	const sha = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
	m.in(1).wantAll(
		"SCRIPT LOAD 'return 1'", bulk(sha), "SCRIPT EXISTS "+sha, "*1\r\n:1\r\n", "EVALSHA "+sha+" 0", ":1\r\n",
		"DBSIZE", ":0\r\n", "FLUSHDB", replyOK,
	)
}

// A blocking command reaches its server without a handshake, so that a later command of another client cannot overtake
// it.
func TestABlockingCommandFindsItsConnectionOpen(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	direct := m.direct[0]
	w := m.in(1)
	rig.Await(t, "the spare connection is open", func() bool {
		return slices.Contains(onLoops(m.server, func(w *worker) bool {
			to, _ := w.wholes.route(1)
			u := w.upstreams[w.wholes.spareKey(to, 2)]
			return u != nil && u.ready
		}), true)
	})
	direct.want("CONFIG SET maxclients 1", replyOK) // no other can be opened
	w.send("BLPOP q 0")
	rig.Await(t, "it waits", func() bool { return strings.Contains(direct.do("INFO clients"), "blocked_clients:1") })
	direct.wantAll("SELECT 1", replyOK, "RPUSH q job", ":1\r\n")
	if got, want := w.reply(), "*2\r\n"+bulk("q")+bulk("job"); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
