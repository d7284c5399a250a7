package proxy

import (
	"testing"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

func automatic(c *Config) { c.AutoUnreachable, c.Loops = true, 1 }

func TestAClientOfUnreachableKeysCanBeClosed(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.CloseUnreachable = true })
	b.rows.set("user:1", `{"id":1}`)
	blocked, later := b.dial(), b.dial()
	blocked.want("BLPOP q 0.001", "*-1\r\n")
	later.wantPrefix("RENAME a b", "-CROSSSLOT")
	blocked.send("BLPOP q 0")
	if err := b.caches[0].Kill(); err != nil {
		t.Fatal(err)
	}
	blocked.closed()
	later.want("GET user:1", bulk(`{"id":1}`))
	later.send("SET k v")
	later.closed()
}

func TestOnlyAClientOfTheOneServerIsClosed(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, automatic).place(map[int]string{1: "c1", 2: "c2"})
	blocked, watching, later, ofOther, spread := m.in(1), m.in(1), m.in(1), m.in(2), m.dial()
	watching.wantAll("WATCH k", replyOK, "MULTI", replyOK, "INCR k", replyQueued)
	blocked.send("BLPOP q 0")
	m.waits(0, 1)
	rig.Must(t, m.caches[0].Kill())

	blocked.closed()
	watching.send("EXEC")
	watching.closed()
	later.send("PING", "SET k v", "PING")
	if got := later.rest(); got != "+PONG\r\n" {
		t.Errorf("before its connection was closed the client got %q", got)
	}
	spread.wantPrefix("GET "+m.keyOn("c1", 0), "-CACHEDOWN c1 ")
	ofOther.wantPrefix("SCRIPT FLUSH", "-CACHEDOWN c1 ") // its library would repeat this in vain
	ofOther.want("SET k v", replyOK)
}

func TestAClosedClientGetsTheRepliesAboutRows(t *testing.T) {
	t.Parallel()
	b := start(t, 1, automatic)
	shard := make(chan struct{})
	b.rows.mu.Lock()
	b.rows.read = func(string) *Row { <-shard; return &Row{Found: true, Body: []byte("{}")} }
	b.rows.write = func(keyspace.Op) (keyspace.Outcome, error) { <-shard; return keyspace.Outcome{Value: 7}, nil }
	b.rows.mu.Unlock()
	rig.Must(t, b.caches[0].Kill())

	reader, writer := b.dial(), b.dial()
	reader.send("GET user:1", "GET k", "PING")
	writer.send("HINCRBY user:2 visits 1", "GET k", "PING")
	rig.Await(t, "both plain commands have failed", func() bool { return b.server.gather().errors[codeCacheDown] == 2 })
	close(shard)
	if got := reader.rest(); got != bulk("{}") {
		t.Errorf("before its connection was closed the reader got %q", got)
	}
	// A library would repeat the write of the row after a closed connection.
	writer.wantNext(":7\r\n")
	if got := writer.reply(); got[0] != '-' {
		t.Errorf("GET k: %q", got)
	}
	writer.wantNext("+PONG\r\n")
}

func TestARefusedLoginIsNoOutage(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 1, automatic)
	m.direct[0].want("CONFIG SET requirepass secret", replyOK)
	m.dial().wantPrefix("GET k", "-CACHEDOWN c1 handshake refused: NOAUTH")
}

func TestABlockedClientIsClosedAtAFailover(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 1, automatic).place(map[int]string{1: "c1"})
	w := m.in(1)
	w.send("BLPOP q 0")
	m.waits(0, 1)
	next := rig.Redis(t)
	m.readdress("c1", next.Addr(), runIDAt(t, next.Addr()))
	w.closed()
}
