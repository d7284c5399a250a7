package proxy

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/nearcache"
	"ringside/internal/rig"
	"ringside/resp"
	"ringside/shard"
	"ringside/sidecar/topology"
)

// endless is a lease that no test outlasts.
const endless = time.Hour

// withNear starts a proxy with one loop, for which keyspace user and the prefix flags: are near.
func withNear(t testing.TB, servers int, lease time.Duration, change func(*Config)) *motion {
	t.Helper()
	m := inMotion(t, servers, func(c *Config) {
		if c.Loops, c.ViewTTL = 1, time.Hour; change != nil {
			change(c)
		}
	})
	m.setNear(lease)
	return m
}

func (m *motion) setNear(lease time.Duration) {
	m.t.Helper()
	content := m.holder.Current().Content()
	content.Epoch++
	content.Format, content.ID, content.Near = topology.Format2, "9f86d081884c7d65", nil
	for _, keys := range []nearcache.Keys{{Keyspace: "user"}, {Prefix: "flags:"}} {
		setting := nearcache.Setting{Keys: keys, Lease: lease}
		content.Near = append(content.Near, topology.Near{Setting: setting, Reads: lease, Writes: lease})
	}
	m.follow(topology.New(content))
}

func (b *bench) nearHits() float64 { return b.count("near_hits_total", "") }

// isNear sends a read, and reports whether it was a near hit with that reply.
func (b *bench) isNear(w *wire, command, reply string) bool {
	b.t.Helper()
	before := b.nearHits()
	return w.do(command) == reply && b.nearHits() > before
}

func (b *bench) awaitNear(w *wire, command, reply string) {
	b.t.Helper()
	rig.Await(b.t, command+" is a near hit", func() bool {
		// A short lease ends between two polls, and only a read renews it.
		for range 3 {
			if b.isNear(w, command, reply) {
				return true
			}
		}
		return false
	})
}

func (b *bench) wantNotNear(w *wire, command, reply string) {
	b.t.Helper()
	before := b.nearHits()
	for range 5 {
		w.want(command, reply)
	}
	if b.nearHits() != before {
		b.t.Errorf("%s is a near hit", command)
	}
}

func TestNearCopiesAnswerAsTheServerDoes(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, nil)
	const row = `{"id":7,"name":"Ann"}`
	m.put("user:7", row, cache.KindValue)
	m.put("user:8", "", cache.KindAbsent)
	m.direct[0].want("MSET flags:a on flags:empty '' flags:number 12", replyOK)
	for proto, null := range map[int]string{2: "$-1\r\n", 3: "_\r\n"} {
		w := m.dial()
		w.do(fmt.Sprint("HELLO ", proto))
		for command, reply := range map[string]string{
			"GET user:7": bulk(row), "HGET user:7 name": bulk("Ann"), "EXISTS user:7": ":1\r\n", "GET user:8": null,
			"MGET user:7 flags:a user:8": "*3\r\n" + bulk(row) + bulk("on") + null,
			"GET flags:a":                bulk("on"), "GET flags:empty": bulk(""), "GET flags:number": bulk("12"),
			"GET flags:none": null,
		} {
			m.awaitNear(w, command, reply)
		}
	}
}

func TestWhatIsNotServedFromMemory(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, func(c *Config) { c.ServeUnconfirmed = true })
	large, direct, w := strings.Repeat("v", 64<<10+1), m.direct[0], m.dial()
	direct.want("MSET flags:a on other 1 flags:large "+large, replyOK)
	direct.want("LPUSH flags:list 1", ":1\r\n")
	m.put("user:7", `{"name":"Ann"}`, cache.KindValue)
	m.put("title:7", `{"name":"Ann"}`, cache.KindValue)
	m.put("user:9", "", cache.KindPoison)
	m.awaitNear(w, "GET flags:a", bulk("on"))
	m.awaitNear(w, "HGET user:7 name", bulk("Ann"))

	for command, reply := range map[string]string{
		"GET other": bulk("1"), "GET title:7": bulk("Ann"), "GET flags:large": bulk(large), "GET user:9": "$-1\r\n",
		"GET flags:list": direct.do("GET flags:list"),
	} {
		m.wantNotNear(w, command, reply)
		m.wantNotNear(w, command, reply)
	}
	if n := m.count("near_fetches_total", ""); n != 5 {
		t.Errorf("%v fetches, want one for each of the five near keys", n)
	}
	watching := m.dial()
	watching.want("WATCH flags:a", replyOK)
	m.wantNotNear(watching, "GET flags:a", bulk("on"))
	tracking := m.tracked("")
	m.wantNotNear(tracking, "GET flags:a", bulk("on"))
	m.wantNotNear(tracking, "HGET user:7 name", bulk("Ann"))

	// Guards P3: a copy counts only if its entry could be served now, by a confirmation that has not expired.
	view, _ := m.shards.confirmation.View()
	m.shards.confirmation.Forget()
	m.shards.confirmation.Confirm(view, time.Now().Add(-2*time.Hour), nil)
	m.wantNotNear(w, "HGET user:7 name", bulk("Ann"))
	m.shards.confirmation.Confirm(view, time.Now().Add(time.Hour), nil)
	m.awaitNear(w, "GET user:7", bulk(`{"name":"Ann"}`))
	at, err := m.holder.Current().Locate(testKeyspaces(t), []byte("user:7"))
	if err != nil {
		t.Fatal(err)
	}
	m.shards.confirmation.Confirm(view, time.Now().Add(2*time.Hour), shard.Withhold([]uint16{at.CacheVnode}))
	m.wantNotNear(w, "GET user:7", "$-1\r\n")
	m.shards.confirmation.Confirm(view, time.Now().Add(3*time.Hour), nil)
	m.shards.confirmation.Learn(shard.View{Epoch: view.Epoch + 1, Phase: shard.Preparing})
	m.wantNotNear(w, "GET user:7", "$-1\r\n")
	m.follow(topology.FlushKeyspaces(m.holder.Current(), "user"))
	m.wantNotNear(w, "HGET user:7 name", "$-1\r\n")
}

func TestARowsCopyEndsWithItsEntry(t *testing.T) {
	t.Parallel()
	m := withNear(t, 2, endless, nil)
	w := m.dial()
	for _, row := range []string{`{"v":1}`, `{"v":2}`} {
		m.put("user:7", row, cache.KindValue)
		m.awaitNear(w, "GET user:7", bulk(row))
	}
	m.rows.set("user:7", `{"v":3}`)
	m.put("user:7", "", cache.KindPoison)
	rig.Await(t, "the row is loaded", func() bool { return w.do("GET user:7") == bulk(`{"v":3}`) })
	m.wantNotNear(w, "GET user:7", bulk(`{"v":3}`))
}

func TestANearCopyEndsWithItsKey(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, nil)
	direct, w := m.direct[0], m.dial()
	for what, end := range map[string]func(){
		"DEL":      func() { direct.want("DEL flags:a", ":1\r\n") },
		"RENAME":   func() { direct.want("RENAME flags:a b", replyOK) },
		"FLUSHALL": func() { direct.want("FLUSHALL", replyOK) },
		"eviction": func() {
			direct.want("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1", replyOK)
			direct.want("CONFIG SET maxmemory 0", replyOK)
		},
		"a lost connection": func() {
			killWhere(direct, "flags=t ")
			direct.want("DEL flags:a", ":1\r\n")
		},
	} {
		direct.want("SET flags:a on", replyOK)
		m.awaitNear(w, "GET flags:a", bulk("on"))
		end()
		rig.Await(t, "the copy is gone after "+what, func() bool { return w.do("GET flags:a") == "$-1\r\n" })
	}
}

// A stopped server can send no invalidation, like one that has not come across the expired key yet.
func TestANearCopyExpiresWithoutItsServer(t *testing.T) {
	t.Parallel()
	for what, c := range map[string]struct {
		lease time.Duration
		set   string
	}{
		"the key's expiry": {endless, "SET flags:a on PX 200"},
		"the lease":        {200 * time.Millisecond, "SET flags:a on"},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			m := withNear(t, 1, c.lease, nil)
			w := m.dial()
			rig.Await(t, "a near hit", func() bool {
				m.direct[0].want(c.set, replyOK)
				return slices.ContainsFunc(make([]int, 5), func(int) bool { return m.isNear(w, "GET flags:a", bulk("on")) })
			})
			if err := m.caches[0].Pause(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(200 * time.Millisecond) // the time itself is the condition
			hits := m.nearHits()
			w.send("GET flags:a")
			rig.Await(t, "GET is a miss", func() bool { return m.count("upstream_waiting_requests", "") > 0 })
			if err := m.caches[0].Resume(); err != nil || m.nearHits() != hits {
				t.Errorf("the copy was served: %v", err)
			}
			w.reply()
		})
	}
}

func TestReadsOfRowsWaitForOneRenewal(t *testing.T) {
	t.Parallel()
	const lease = 20 * time.Millisecond
	m := withNear(t, 1, lease, nil)
	m.put("user:7", "{}", cache.KindValue)
	w := m.dial()
	m.awaitNear(w, "GET user:7", bulk("{}"))
	rig.Await(t, "a pipeline after a pause is served from memory", func() bool {
		renewals, hits := m.count("near_renewals_total", ""), m.nearHits()
		time.Sleep(2 * lease)
		if m.count("near_renewals_total", "") != renewals {
			t.Fatal("the lease is renewed although nothing is read")
		}
		w.send(slices.Repeat([]string{"GET user:7"}, 50)...)
		w.wantNext(slices.Repeat([]string{bulk("{}")}, 50)...)
		return m.nearHits() == hits+50 && m.count("near_renewals_total", "") == renewals+1
	})

	// The renewal gets no answer, and the read goes to the server after all.
	if err := m.caches[0].Pause(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(lease)
	hits := m.nearHits()
	w.send("GET user:7")
	rig.Await(t, "PING and GET are sent", func() bool { return m.count("upstream_waiting_requests", "") >= 2 })
	if err := m.caches[0].Resume(); err != nil {
		t.Fatal(err)
	}
	if w.wantNext(bulk("{}")); m.nearHits() != hits {
		t.Error("the copy was served without a lease")
	}
}

func TestReadsGoOnWhereAServerRefusesTheNearCache(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"client|tracking", "getrange", "ping"} {
		m := withNear(t, 1, endless, nil)
		m.direct[0].want("SET flags:a on", replyOK)
		m.direct[0].want("ACL SETUSER default -"+command, replyOK)
		w := m.dial()
		rig.Await(t, "the refusal is known", func() bool {
			w.want("GET flags:a", bulk("on"))
			return m.server.NearRefusal("c1") != ""
		})
		if got := m.server.NearRefusal("c1"); !strings.Contains(got, command) {
			t.Errorf("the refusal of %s is %q", command, got)
		}
		m.direct[0].want("SET flags:a off", replyOK)
		rig.Await(t, "the new value is read", func() bool { return w.do("GET flags:a") == bulk("off") })
		m.wantNotNear(w, "GET flags:a", bulk("off"))

		m.direct[0].want("ACL SETUSER default +@all", replyOK)
		onLoops(m.server, func(w *worker) bool { w.near.link(0).retryAt = 0; return true })
		m.awaitNear(w, "GET flags:a", bulk("off"))
		rig.Await(t, "the refusal is forgotten", func() bool { return m.server.NearRefusal("c1") == "" })
	}
}

func TestANearKeyFollowsItsHandOver(t *testing.T) {
	t.Parallel()
	m := withNear(t, 2, endless, nil)
	key, w := "flags:{"+m.keyOn("c1", 0)+"}", m.dial()
	m.direct[0].want("SET "+key+" old", replyOK)
	m.awaitNear(w, "GET "+key, bulk("old"))
	m.drain("c1")
	m.handOver()
	m.direct[1].want("SET "+key+" new", replyOK) // the source still has the old value, and sends no invalidation
	w.want("GET "+key, bulk("new"))
	m.awaitNear(w, "GET "+key, bulk("new"))
}

func TestNearOffFreesMemoryAndConnections(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, nil)
	w := m.dial()
	m.awaitNear(w, "GET flags:a", "$-1\r\n")
	m.setNear(0)
	m.wantNotNear(w, "GET flags:a", "$-1\r\n")
	w.want("SET flags:a on", replyOK)
	rig.Await(t, "all is given back", func() bool {
		return m.count("near_bytes", "") == 0 && !strings.Contains(m.direct[0].do("CLIENT LIST"), "flags=t ")
	})
}

func TestANearHitAllocatesNothing(t *testing.T) {
	m := withNear(t, 1, endless, nil)
	m.putOf("user:7", "{}", cache.KindValue, time.Now(), time.Now().Add(time.Hour))
	m.direct[0].want("SET flags:a {}", replyOK)
	for _, key := range []string{"user:7", "flags:a"} {
		m.awaitNear(m.dial(), "GET "+key, bulk("{}"))
		const depth = 64
		path := benchPath{request: resp.AppendCommandString(nil, "GET", key), answered: []byte(bulk("{}"))}
		round, hits := path.client(t, m.addr, depth), m.nearHits()
		// Timers cost a few in all; one for each hit would be far more, always.
		rig.Await(t, "a hit of "+key+" allocates nothing", func() bool { return testing.AllocsPerRun(20, round) < 3 })
		if m.nearHits() < hits+20*depth {
			t.Errorf("the reads of %s were no near hits", key)
		}
	}
}

// The server is stopped, so that the fetch is under way while the store is replaced by one for larger values.
func TestAValueThatAFetchHasCutOffIsNotServed(t *testing.T) {
	t.Parallel()
	m := withNear(t, 1, endless, func(c *Config) { c.NearMemory = 1 << 20 })
	value, w := strings.Repeat("v", 32<<10), m.dial()
	m.direct[0].want("SET flags:a "+value, replyOK)
	m.awaitNear(w, "GET flags:none", "$-1\r\n")
	w.want("GET flags:a", bulk(value))
	if err := m.caches[0].Pause(); err != nil {
		t.Fatal(err)
	}
	reads := 0
	rig.Await(t, "the fetch has begun", func() bool {
		w.send("GET flags:a")
		reads++
		return m.count("near_fetches_total", "") == 2
	})
	config := *m.server.live()
	config.NearMemory = 64 << 20
	if err := errors.Join(m.server.SetLimits(config), m.caches[0].Resume()); err != nil {
		t.Fatal(err)
	}
	w.wantNext(slices.Repeat([]string{bulk(value)}, reads)...)
	rig.Await(t, "the fetch has ended", func() bool { return m.count("upstream_waiting_requests", "") == 0 })
	if got := w.do("GET flags:a"); got != bulk(value) {
		t.Errorf("a reply of %d bytes", len(got))
	}
}

func TestKeyOfName(t *testing.T) {
	for name, want := range map[string]string{"rs:12.3:user:7": "user:7", "flags:a": "flags:a", "rs:ring": ""} {
		if got := keyOfName([]byte(name)); string(got) != want {
			t.Errorf("%s: %q", name, got)
		}
	}
}

// Guards P3 for every command of the generator: after its reply, GET of each key that it names is that of a server.
func TestNearKeysFollowRandomCommands(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 2, nil)
	g := &generator{rng: rand.New(rand.NewPCG(22, 1)), space: "near"}
	const lease = 2 * time.Millisecond
	content := m.holder.Current().Content()
	content.Epoch++
	content.Format, content.ID = topology.Format2, "9f86d081884c7d65"
	setting := nearcache.Setting{Keys: nearcache.Keys{Prefix: g.space}, Lease: lease}
	content.Near = []topology.Near{{Setting: setting, Reads: lease, Writes: lease}}
	m.follow(topology.New(content))

	writer, reader := m.dial(), m.dial()
	keyspaces := testKeyspaces(t)
	for n := 0; n < rig.Size(200, 1000) || m.nearHits() < 100; n++ {
		commands := g.commands()
		if slices.ContainsFunc(commands, mayBlock) {
			continue
		}
		writer.write(pipelined(commands))
		for range commands {
			writer.reply()
		}
		for _, key := range slices.Concat(commands...) {
			if !strings.HasPrefix(key, g.space) {
				continue
			}
			at, err := m.holder.Current().Locate(keyspaces, []byte(key))
			if err != nil {
				t.Fatal(err)
			}
			want := m.serverOf(at.Cache).do("GET " + key)
			for range 3 {
				// A key may expire in between.
				if got := reader.do("GET " + key); got != want && got != m.serverOf(at.Cache).do("GET "+key) {
					t.Fatalf("after %q, GET %s gives %q, want %q", commands, key, got, want)
				}
			}
		}
		if n > 100_000 {
			t.Fatal("the near cache does not answer")
		}
	}
}
