package proxy

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// lastReply sends commands in one pipeline, and returns the reply to the last.
func lastReply(w *wire, commands string) (reply string) {
	all := strings.Split(commands, "; ")
	w.send(all...)
	for range all {
		reply = w.reply()
	}
	return reply
}

// withWholeDatabases puts the databases 0 and 1 on c1.
func (m *motion) withWholeDatabases() {
	content := m.holder.Current().Content()
	content.Epoch++
	content.Databases = []topology.Database{{Number: 0, Server: "c1", First: "c1"}, {Number: 1, Server: "c1", First: "c1"}}
	m.follow(topology.New(content))
}

// Guards P3. A busy machine can only make a reply later.
func TestWritesOfNearKeysWaitForTheLease(t *testing.T) {
	t.Parallel()
	const lease = 50 * time.Millisecond
	m := withNear(t, 2, lease, nil)
	large := strings.Repeat("v", 2*relayFrom)
	check := func(commands, want string) {
		w := m.dial()
		setup, write, _ := strings.Cut(commands, " => ")
		lastReply(w, setup)
		began := time.Now()
		if got := lastReply(w, write); !strings.HasPrefix(got, want) {
			t.Errorf("%.80s: %.80q, want %.80q", write, got, want)
		}
		if took := time.Since(began); took < lease {
			t.Errorf("%.80s is acknowledged after %v", write, took)
		}
	}
	for _, c := range [][2]string{
		{"PING => SET flags:a 1", replyOK},
		{"PING => SET flags:a 2 NX", "$-1"},
		{"PING => EXPIRE flags:a 100", ":1"},
		{"PING => MSET a 1 b 1 c 1 flags:b 1", replyOK},
		{"PING => DEL a b c user:1 flags:b", ":4"},
		{"SET {t}a 1 => RENAME {t}a flags:{t}", replyOK},
		{"RPUSH {t}l 1 => SORT {t}l STORE flags:{t}", ":1"},
		{"PING => BLMOVE {t}l flags:{t} LEFT LEFT 1", bulk("1")},
		{"SET flags:large " + large + " => GETDEL flags:large", bulk(large)},
		{"MULTI; SET flags:a 3; GET flags:a => EXEC", "*2\r\n+OK\r\n" + bulk("3")},
		{"WATCH flags:a; MULTI; INCR flags:a; PING => EXEC", "*2\r\n:4\r\n+PONG"},
		{`PING => EVAL 'redis.call("SET", KEYS[1], 1) error("late")' 1 flags:a`, "-ERR user_script:1: late"},
		{`PING => EVAL 'return redis.call("SET", ARGV[1] .. "{t}", 1)' 1 {t}a flags:`, replyOK},
		{`PING => EVAL 'return redis.call("SET", "flags:{t}", 1)' 1 {t}a`, replyOK},
		{`SADD {t}s flags:{t} => EVAL 'return redis.call("DEL", redis.call("SPOP", KEYS[1]))' 1 {t}s`, ":1"},
		{`MULTI; EVAL 'return redis.call("SET", "flags:{t}", 1)' 1 {t}a => EXEC`, "*1\r\n+OK"},
		{"FUNCTION LOAD '#!lua name=l\n" + `redis.register_function("f", function() ` +
			`return redis.call("DEL", "flags:{t}") end)' => FCALL f 1 {t}a`, ":1"},
		{"PING => FLUSHDB", replyOK},
		{"PING => FLUSHALL", replyOK},
	} {
		check(c[0], c[1])
	}
	m.withWholeDatabases()
	for _, c := range [][2]string{
		{"SELECT 1; SET flags:a 1 => MOVE flags:a 0", ":1"},
		{"SELECT 1; SET a 1 => COPY a flags:b DB 0", ":1"},
		{"SELECT 1; MULTI; SELECT 0; DEL flags:a => EXEC", "*2\r\n+OK\r\n:1"},
		{"MULTI; FLUSHDB => EXEC", "*1\r\n+OK"},
		{"SELECT 1 => FLUSHALL", replyOK},
	} {
		check(c[0], c[1])
	}

	m.setNear(0)
	w, began := m.dial(), time.Now()
	lastReply(w, "MULTI; SET flags:a 1")
	m.setNear(lease)
	if w.want("EXEC", "*1\r\n+OK\r\n"); time.Since(began) < lease {
		t.Error("a transaction that was queued before its key was near does not wait")
	}
}

func TestOtherCommandsDoNotWaitForTheLease(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, nil)
	m.withWholeDatabases()
	for _, commands := range []string{
		"SET other flags:a", "MSET flags 1 a flags:a", "STRLEN flags:a", "WATCH flags:a", "MULTI; SET flags:a 1; DISCARD",
		"MULTI; GET flags:a; SET other 1; EXEC", "EVAL_RO 'return 1' 1 flags:a", "SELECT 1; EVAL 'return 1' 0",
		"SELECT 1; SET flags:a 1; FLUSHDB", "PUBLISH flags:a 1",
	} {
		if reply := lastReply(m.dial(), commands); strings.HasPrefix(reply, "-") {
			t.Errorf("%s: %q", commands, reply)
		}
	}
	config := *m.server.live()
	config.NearNamedScripts = true
	if err := m.server.SetLimits(config); err != nil {
		t.Fatal(err)
	}
	m.dial().want("EVAL 'return 1' 1 other", ":1\r\n")
	config.NearNoWait = true
	if err := m.server.SetLimits(config); err != nil {
		t.Fatal(err)
	}
	m.dial().want("SET flags:a 1", replyOK)
	m.dial().want("FLUSHALL", replyOK)
}

func TestAPipelineKeepsItsOrderAroundANearKey(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, 100*time.Millisecond, nil)
	w, rounds := m.dial(), 0
	// Only a round that begins within the lease could go wrong, so a busy machine may need several.
	rig.Await(t, "a pipeline begins with a near hit", func() bool {
		rounds++
		w.want("SET flags:a old", replyOK)
		m.awaitNear(w, "GET flags:a", bulk("old"))
		hits := m.nearHits()
		w.send("GET flags:a", "SET flags:a new", "GET flags:a", "INCR n", "DEL flags:a", "GET flags:a")
		w.wantNext(bulk("old"), replyOK, bulk("new"), intReply(rounds), ":1\r\n", "$-1\r\n")
		return m.nearHits() > hits
	})
}

// Guards P3: another client cannot learn of a near write, from what follows it in a pipeline, before its lease is over.
func TestWhatFollowsANearWriteWaitsForItsLease(t *testing.T) {
	t.Parallel()
	const lease = 150 * time.Millisecond
	m := withNear(t, 1, lease, nil)
	m.withWholeDatabases()
	config := *m.server.live()
	config.NearNamedScripts = true
	if err := m.server.SetLimits(config); err != nil {
		t.Fatal(err)
	}
	const set, pop = "SET flags:x new; ", "BLPOP jobs 0"
	for _, c := range []struct{ pipeline, setup, await string }{
		{set + "RPUSH jobs 1", "PING", pop},
		{set + "GET other; MULTI; RPUSH jobs 1; EXEC", "PING", pop},
		{set + `EVAL 'redis.call("RPUSH", "jobs", 1)' 1 flags:x`, "PING", pop},
		{set + "RENAME flags:list jobs", "RPUSH flags:list 1", pop},
		{set + "SELECT 1; RPUSH jobs 1", "SELECT 1", pop},
		{set + "PUBLISH news 1", "SUBSCRIBE news", ""},
		{"MULTI; " + set + "EXEC; RPUSH jobs 1", "PING", pop},
		{`EVAL 'redis.call("SET", ARGV[1] .. "x", 1)' 0 flags:; RPUSH jobs 1`, "PING", pop},
	} {
		writer, other := m.dial(), m.dial()
		if lastReply(other, c.setup); c.await != "" {
			other.send(c.await)
		}
		began := time.Now()
		writer.send(strings.Split(c.pipeline, "; ")...)
		if got, took := other.reply(), time.Since(began); got[0] != '*' || took < lease {
			t.Errorf("%s: the other client gets %q after %v", c.pipeline, got, took)
		}
	}
}

func TestAWriteIsDoneBeforeItsWaitAndItsClientMayLeave(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, nil)
	w := m.dial()
	w.send("SET flags:a 1", "SET flags:b 1", "MSET flags:c 1")
	rig.Await(t, "all have run", func() bool { return m.direct[0].do("EXISTS flags:a flags:b flags:c") == ":3\r\n" })
	m.dial().want("CLIENT KILL TYPE normal", ":1\r\n")
	w.closed()
	m.dial().want("SET other 2", replyOK)
}

func TestTheRowsOfOneDELWaitTogether(t *testing.T) {
	t.Parallel()
	const rows = 3 * deleteAtOnce
	b := start(t, 1, nil)
	var waiting sync.WaitGroup
	waiting.Add(rows)
	b.rows.mu.Lock()
	b.rows.write = func(op keyspace.Op) (keyspace.Outcome, error) {
		op.OnWait()
		waiting.Done()
		waiting.Wait()
		return keyspace.Outcome{Applied: true}, nil
	}
	b.rows.mu.Unlock()
	command := "DEL"
	for id := range rows {
		command += fmt.Sprint(" user:", id)
	}
	b.dial().want(command, intReply(rows))
}
