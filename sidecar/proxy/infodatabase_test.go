package proxy

import (
	"fmt"
	"testing"

	"ringside/sidecar/topology"
)

func keysLine(n int) string { return fmt.Sprintf("keys=%d,expires=0,avg_ttl=0", n) }

func TestInfoOfWholeDatabases(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, map[int]string{1: "c1", 2: "c2"})
	m.tellVersions(map[string]string{"c1": "8.0.1", "c2": "7.2.4"})
	m.serverOf("c1").want("CONFIG SET maxmemory 100mb appendonly yes", replyOK)
	m.serverOf("c2").want("CONFIG SET maxmemory 200mb maxmemory-policy allkeys-lru", replyOK)
	m.in(1).want("MSET a v rs:ring v", replyOK)
	m.directIn("c2", 1).want("SET stray v", replyOK)
	m.directIn("c2", 3).want("SET found v", replyOK)

	type told struct{ version, policy, aof, appendonly, limit string }
	for db, want := range map[int]told{
		0: {"7.2.4", "allkeys-lru", "0", "no", "314572800"},
		1: {"8.0.1", "noeviction", "1", "yes", "104857600"},
		2: {"7.2.4", "allkeys-lru", "0", "no", "209715200"},
		// These have no server yet. One goes where its keys are, the other to the server that does not evict.
		3: {"7.2.4", "allkeys-lru", "0", "no", "209715200"},
		4: {"7.2.4", "noeviction", "1", "yes", "104857600"},
	} {
		t.Run(fmt.Sprint(db), func(t *testing.T) {
			w := m.in(db)
			wantFields(t, infoOf(w, ""), map[string]string{
				"redis_version": want.version, "maxmemory_policy": want.policy, "aof_enabled": want.aof,
				"maxmemory": "314572800", "db0": leftOut, "db1": keysLine(2), "db2": leftOut, "db3": leftOut,
			})
			wantFields(t, settingsOf(w, "*"), map[string]string{
				"maxmemory-policy": want.policy, "appendonly": want.appendonly, "maxmemory": want.limit,
				"databases": "16",
			})
		})
	}

	w := m.dial()
	w.want("SELECT 16", refusalOf(errDatabase))
	wantFields(t, infoOf(w, ""), map[string]string{"maxmemory_policy": "allkeys-lru", "redis_version": "7.2.4"})

	// Another server's failure hides nothing about the client's own.
	if err := m.caches[1].Kill(); err != nil {
		t.Fatal(err)
	}
	wantFields(t, infoOf(m.in(1), ""), map[string]string{
		"maxmemory_policy": "noeviction", "aof_enabled": "1", "db1": keysLine(2), "used_memory": leftOut,
	})
}

func TestInfoFollowsAMovingDatabase(t *testing.T) {
	t.Parallel()
	for _, db := range []int{0, 1} {
		m := withDatabases(t, map[int]string{db: "c1"})
		m.serverOf("c2").want("CONFIG SET maxmemory-policy volatile-lru", replyOK)
		w, name := m.in(db), fmt.Sprint("db", db)
		w.want("MSET a v b v c v", replyOK)
		m.follow(m.holder.Current().MoveDatabase(db, "c2"))
		m.step(topology.Open)
		m.directIn("c2", db).want("MSET a v b v", replyOK)
		wantFields(t, infoOf(w, ""), map[string]string{name: keysLine(3), "maxmemory_policy": "noeviction"})

		m.directIn("c2", db).want("SET c v", replyOK)
		m.handOver()
		w.want("SET d v", replyOK)
		wantFields(t, infoOf(w, ""), map[string]string{name: keysLine(4), "maxmemory_policy": "volatile-lru"})
	}
}

func TestInfoCountsNoCopyOfASpreadDatabase(t *testing.T) {
	t.Parallel()
	m := withDatabases(t, nil)
	source, destination, w := m.serverOf("c1"), m.serverOf("c2"), m.dial()
	source.want("MSET a v b v c v", replyOK)
	destination.want("SET own v", replyOK)
	m.drain("c1")
	m.step(topology.Open)
	ledger, _ := m.holder.Current().Ledger(m.h)
	destination.wantAll("MSET a v b v c v", replyOK, "SADD "+ledger+" a b c", ":3\r\n")
	wantFields(t, infoOf(w, ""), map[string]string{"db0": keysLine(4)})

	m.handOver()
	source.want("DEL a", ":1\r\n")
	awaitField(w, "db0", "")

	source.want("DEL b c", ":2\r\n")
	destination.want("DEL "+ledger, ":1\r\n")
	wantFields(t, infoOf(w, ""), map[string]string{"db0": keysLine(4)})
}
