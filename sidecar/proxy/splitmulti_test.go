package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

func splitting(c *Config) { c.SplitTransactions = true }

const (
	replyCrossSlot = "-" + string(errCrossSlot) + "\r\n"
	replyExecAbort = "-" + string(errExecAbort) + "\r\n"
)

// onTwo replaces A and B in commands by keys of c1 and c2.
func (b *bench) onTwo(commands string) string {
	return strings.NewReplacer(" A", " "+b.keyOn("c1", 0), " B", " "+b.keyOn("c2", 0)).Replace(commands)
}

// Guards that a split transaction has the replies and the effects that it has on one Redis, in both protocols.
func TestSplitTransactionsAnswerAsRedis(t *testing.T) {
	t.Parallel()
	templates := strings.Split("SET K V|SET K V NX EX 1000|GET K|INCR K|HSET K f V|HGETALL K|EXPIRE K 1000|"+
		"MSET K V K V K V|MGET K K K K|DEL K K K|UNLINK K|EXISTS K K K|TOUCH K K|PING|ECHO V|SELECT 0|"+
		"SET {t}a V|RENAME {t}a {t}b|EVAL return(redis.call('type',KEYS[1])) 1 K|ZUNIONSTORE {t}z 9 {t}a", "|")
	random := rand.New(rand.NewPCG(rig.Seed(t), 0))
	b := start(t, 3, splitting)
	through, direct := b.dial(), dial(t, rig.Redis(t).Addr())
	for round := range 400 {
		if round == 200 {
			through.do("HELLO 3")
			direct.do("HELLO 3")
		}
		commands := []string{"MULTI"}
		for range 1 + random.IntN(8) {
			call := strings.Fields(templates[random.IntN(len(templates))])
			for i, word := range call {
				if word == "K" || word == "V" {
					call[i] = fmt.Sprint(random.IntN(20))
				}
			}
			commands = append(commands, strings.Join(call, " "))
		}
		script := strings.Join(append(commands, "EXEC"), "; ")
		if got, want := lastReply(through, script), lastReply(direct, script); got != want {
			t.Fatalf("%s: %q, want %q", script, got, want)
		}
	}
}

// Guards that what needs one server is still refused as a whole.
func TestWhatASplitTransactionCannotHave(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, splitting).place(map[int]string{1: "c1"})
	w := m.dial()
	for commands, want := range map[string]string{
		"WATCH A; MULTI; SET A 1; SET B 1; EXEC":           replyExecAbort,
		"WATCH A; MULTI; MSET A 1 B 1; EXEC":               replyExecAbort,
		"MULTI; SET A 1; RENAME A B; EXEC":                 replyExecAbort,
		"MULTI; SET A 1; MSETNX A 1 B 1; EXEC":             replyExecAbort,
		"MULTI; SET A 1; DEL B user:1; EXEC":               replyExecAbort,
		"MULTI; SET A 1; DEL B rs:ring; EXEC":              replyExecAbort,
		"MULTI; SET A 1; SET B 1; SELECT 1; SET k 1; EXEC": replyExecAbort,
		"MULTI; PUBLISH c m; SET A 1; SET B 1; EXEC":       replyExecAbort,
		"MULTI; SET A 1; SET B 1; PUBLISH c m; EXEC":       replyCrossSlot,
	} {
		if got := lastReply(w, m.onTwo(commands)); got != want {
			t.Errorf("%s: %q, want %q", commands, got, want)
		}
		w.want(m.onTwo("EXISTS A B"), ":0\r\n")
	}
}

// Guards P7: a part that fails makes the whole reply an error, which says what may have run.
func TestAFailedPartFailsTheTransaction(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, splitting)
	w := m.dial()
	exec := func(want string) {
		t.Helper()
		if got := lastReply(w, m.onTwo("MULTI; INCR A; INCR B; EXEC")); !strings.HasPrefix(got, want) {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	exec("*2\r\n:1\r\n:1\r\n")
	m.serverOf("c2").want("CONFIG SET maxmemory 1", replyOK)
	exec("-ERR c2 has refused its part of the transaction, and the rest may have run: OOM ")
	w.want(m.onTwo("MGET A B"), "*2\r\n"+bulk("2")+bulk("1"))

	rig.Must(t, m.caches[1].Pause())
	w.send("MULTI", m.onTwo("INCR A"), m.onTwo("INCR B"), "EXEC")
	m.serverOf("c1").await(m.onTwo("GET A"), bulk("3"))
	rig.Must(t, m.caches[1].Kill())
	w.wantNext(replyOK, "+QUEUED\r\n", "+QUEUED\r\n")
	if got := w.reply(); !strings.HasPrefix(got, "-CACHEDOWN c2 ") || !strings.Contains(got, "may have run") {
		t.Errorf("with a server that dies: %q", got)
	}
	exec("-CACHEDOWN c2 ")
	w.want(m.onTwo("GET A"), bulk("3")) // no part is sent while a server is known to be away
}

// Guards that a transaction is divided by the routes at its EXEC, and waits for keys that are being handed over.
func TestASplitTransactionFollowsAHandOver(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, splitting)
	w, queued := m.dial(), m.dial()
	batch, check := m.onTwo("MULTI; INCR A; INCR B; MGET B A"), m.onTwo("MGET A B")
	after := func(n string) string { return "*3\r\n:" + n + "\r\n:" + n + "\r\n*2\r\n" + bulk(n) + bulk(n) }
	lastReply(queued, batch)
	m.drain("c1")
	m.step(topology.Open)
	m.rollCall(topology.Held)
	lastReply(w, batch)
	w.want("EXEC", after("1"))

	m.step(topology.Held)
	m.rollCall(topology.Handed)
	held := m.server.gather().held
	queued.send("EXEC")
	rig.Await(t, "EXEC is held", func() bool { return m.server.gather().held > held })
	m.serverOf("c2").want(check, "*2\r\n$-1\r\n"+bulk("1"))
	m.step(topology.Handed)
	queued.wantNext(after("2"))
	m.serverOf("c2").want(check, "*2\r\n"+bulk("2")+bulk("2"))
}

// Guards that a transaction which was queued in a whole database 0 is divided only if each of its commands can be.
func TestATransactionOutlastsTheSpreadingOfItsDatabase(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, splitting)
	batch, rename := m.onTwo("MULTI; MSET A 1 B 2; GET B"), m.onTwo("MULTI; SET A 3; RENAME A B")
	m.place(map[int]string{0: "c1"})
	divisible, indivisible := m.dial(), m.dial()
	lastReply(divisible, batch)
	lastReply(indivisible, rename)
	content := m.holder.Current().Content()
	content.Epoch++
	content.Databases = nil
	m.follow(topology.New(content))
	divisible.want("EXEC", "*2\r\n"+replyOK+bulk("2"))
	indivisible.want("EXEC", replyCrossSlot)
	m.serverOf("c2").want(m.onTwo("MGET A B"), "*2\r\n$-1\r\n"+bulk("2"))
}

// Guards P3 for client-side caches: the reads of every part are tracked.
func TestTheReadsOfASplitTransactionAreTracked(t *testing.T) {
	t.Parallel()
	b := start(t, 2, splitting)
	reader, writer := b.tracked(""), b.dial()
	for _, commands := range []string{"MULTI; GET A; TTL B; GET B; EXEC", "MULTI; MGET A B; SET other 1; EXEC"} {
		if got := lastReply(reader, b.onTwo(commands)); got[0] != '*' {
			t.Fatalf("%s: %q", commands, got)
		}
		reader.wantPushes()
		lastReply(writer, b.onTwo("MULTI; INCR A; INCR B; EXEC"))
		reader.wantPushes(invalidation(b.keyOn("c1", 0)), invalidation(b.keyOn("c2", 0)))
	}
}

// Guards P3 for the near cache. A busy machine can only make the reply later.
func TestASplitTransactionWaitsForTheLeaseOfANearKey(t *testing.T) {
	t.Parallel()
	const lease = 50 * time.Millisecond
	m := withNear(t, 2, lease, splitting)
	began := time.Now()
	got := lastReply(m.dial(), m.onTwo("MULTI; SET A 1; DEL B flags:a; EXEC"))
	if took := time.Since(began); got != "*2\r\n+OK\r\n:0\r\n" || took < lease {
		t.Errorf("%q after %v", got, took)
	}
}

// Guards that an adoption cannot bring back a key that a transaction has deleted, whether or not it spans servers.
func TestATransactionDeletesStraysToo(t *testing.T) {
	t.Parallel()
	for commands, c := range map[string]struct {
		change func(*Config)
		want   string
	}{
		"MULTI; UNLINK A; DEL B A; GET B; EXEC":  {splitting, "*3\r\n:1\r\n:1\r\n$-1\r\n"},
		"MULTI; DEL A; EXEC; MULTI; DEL B; EXEC": {nil, "*1\r\n:1\r\n"},
	} {
		m := inMotion(t, 2, c.change).place(nil)
		m.follow(topology.BeginAdoption(m.holder.Current()))
		for _, server := range m.direct {
			server.want(m.onTwo("MSET A 1 B 1"), replyOK)
		}
		if got := lastReply(m.dial(), m.onTwo(commands)); got != c.want {
			t.Errorf("%s: %q, want %q", commands, got, c.want)
		}
		for _, server := range m.direct {
			server.want(m.onTwo("EXISTS A B"), ":0\r\n")
		}
	}
}
