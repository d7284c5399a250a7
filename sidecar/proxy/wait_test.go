package proxy

import (
	"strconv"
	"strings"
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// replicate starts a replica of a server, and returns when it acknowledges writes.
func (m *motion) replicate(server int) *realredis.Server {
	m.t.Helper()
	primary := m.direct[server]
	primary.want("CONFIG SET repl-diskless-sync-delay 0", replyOK)
	replica := rig.Redis(m.t, "--replicaof", "127.0.0.1", strconv.Itoa(m.caches[server].Port()))
	rig.Await(m.t, "the replica is online", func() bool {
		return strings.Contains(primary.do("INFO replication"), "state=online")
	})
	primary.wantAll("PUBLISH c m", ":0\r\n", "WAIT 1 0", ":1\r\n")
	return replica
}

func TestWaitCoversWritesOnSharedConnections(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{0: "c1", 1: "c1"})
	replica := m.replicate(0)
	subscriber := m.listening("PSUBSCRIBE *")
	for db := range 2 {
		w := m.in(db)
		w.wantAll("SET k 1", replyOK, "WAIT 1 0", ":1\r\n") // the own connection is open, with this offset

		rig.Must(t, replica.Pause())
		w.send("SET k 2", "WAIT 1 20", "WAIT 1 0", "GET k")
		w.wantNext(replyOK, ":0\r\n")
		m.waits(0, 1)
		m.in(db).want("GET k", bulk("2")) // other clients go on
		rig.Must(t, replica.Resume())
		w.wantNext(":1\r\n", bulk("2"))
		dial(t, replica.Addr()).wantAll("SELECT "+strconv.Itoa(db), replyOK, "GET k", bulk("2"))
	}
	m.dial().want("PUBLISH c m", ":1\r\n")
	subscriber.wantNext("*4\r\n" + bulk("pmessage") + bulk("*") + bulk("c") + bulk("m"))
}

// Run it with a server of Redis 7.2 or later too: an older one shows only that the command stays unknown.
func TestWaitAOFIsOfferedWhereTheServerHasIt(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	w := m.in(1)
	if strings.HasPrefix(m.direct[0].do("WAITAOF 0 0 0"), "-ERR unknown command") {
		w.wantPrefix("WAITAOF 1 0 0", "-ERR unknown command")
		return
	}
	m.direct[0].want("CONFIG SET appendonly yes appendfsync always", replyOK)
	awaitField(m.direct[0], "aof_rewrite_in_progress", "0")
	w.wantAll("SET k 1", replyOK, "WAITAOF 1 0 0", "*2\r\n:1\r\n:0\r\n")
	m.direct[0].want("CONFIG SET appendfsync no", replyOK)
	w.wantAll("SET k 2", replyOK, "WAITAOF 1 0 20", "*2\r\n:0\r\n:0\r\n", "DBSIZE", ":1\r\n")
	m.direct[0].want("DBSIZE", ":0\r\n")
	m.dial().wantPrefix("WAITAOF 1 0 0", "-ERR WAITAOF is not offered by ringside: database 0 is spread")
}

func TestWaitIsRefusedWhereItCannotCoverTheWrites(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2", 3: "c1"})
	const none = ":0\r\n"
	m.dial().wantPrefix("WAIT 0 0", "-ERR WAIT is not offered by ringside: database 0 is spread; SELECT ")
	m.in(1).wantAll("MULTI", replyOK, "WAIT 0 0", "-ERR WAIT is not offered by ringside inside MULTI\r\n")
	m.in(3).wantAll("SET k v", replyOK, "SELECT 1", replyOK, "WAIT 0 0", none)
	for _, db := range []int{0, 2} {
		w := m.in(db)
		w.wantAll("SET k v", replyOK, "SELECT 1", replyOK)
		w.wantPrefix("WAIT 0 0", "-ERR WAIT cannot cover this connection's commands in database "+strconv.Itoa(db))
	}

	// After a failover the new primary's replicas say nothing about what the former one has acknowledged.
	wrote, idle := m.in(1), m.in(1)
	wrote.want("SET k v", replyOK)
	next := rig.Redis(t)
	m.readdress("c1", next.Addr(), runIDAt(t, next.Addr()))
	wrote.wantPrefix("WAIT 0 0", "-ERR WAIT cannot cover this connection's earlier writes")
	wrote.wantAll("SET k v", replyOK, "WAIT 0 0", none)
	idle.wantAll("SET k v", replyOK, "WAIT 0 0", none)

	dial(t, next.Addr()).want("ACL SETUSER default -publish", replyOK)
	wrote.wantPrefix("WAIT 0 0", "-ERR WAIT needs a write of ringside's to rs:wait, which the cache server has refused")
}

func TestWaitFollowsAMovingDatabase(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1"})
	replica := m.replicate(1)
	w := m.in(1)
	w.send("SET k v", "WAIT 1 0")
	w.wantNext(replyOK)
	m.waits(0, 1)
	m.follow(m.holder.Current().MoveDatabase(1, "c2"))
	rig.Must(t, replica.Pause())
	m.directIn("c2", 1).want("SET k v", replyOK) // the driver's copy
	m.handOver()
	m.waits(1, 1)
	rig.Must(t, replica.Resume())
	w.wantNext(":1\r\n")
}
