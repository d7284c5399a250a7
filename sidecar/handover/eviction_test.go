package handover

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

var evictingArgs = []string{"--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"}

// found gives the fleet's ring the newest format.
func (f *fleet) found() *fleet {
	f.t.Helper()
	f.publish(topology.Found(topology.NewID(), f.current().Content().Caches, nil, false))
	return f
}

// keysOf returns n keys that a server owns.
func (f *fleet) keysOf(server, prefix string, n int) []string {
	var keys []string
	for i := 0; len(keys) < n; i++ {
		if _, owner := f.where(fmt.Sprint(prefix, i)); owner == server {
			keys = append(keys, fmt.Sprint(prefix, i))
		}
	}
	return keys
}

func (f *fleet) fill(client *redis.Client, keys []string, size int) {
	f.t.Helper()
	pipe, value := client.Pipeline(), strings.Repeat("x", size)
	for _, key := range keys {
		pipe.Set(ctxb, key, value, 0)
	}
	_, err := pipe.Exec(ctxb)
	rig.Must(f.t, err)
}

// evictAll lets a server evict every key.
func (f *fleet) evictAll(server string) {
	f.t.Helper()
	f.do(f.db[server], "SET cold x", "CONFIG SET maxmemory 1")
	rig.Await(f.t, "all keys are evicted", func() bool {
		return !strings.Contains(f.db[server].Info(ctxb, "keyspace").Val(), "keys=")
	})
	f.do(f.db[server], "CONFIG SET maxmemory 64mb")
}

// oneAttemptConfig has leases that outlast a stall of the machine. A lease that ends causes a second attempt, which
// finds the keys used by the first one: see "Full servers" in doc.go.
func oneAttemptConfig() Config {
	cfg := testConfig()
	cfg.LeaseTTL = rig.Limit / 2
	cfg.DriverTTL = rig.Limit / 2
	return cfg
}

// Each way of carrying a key keeps what its server knew of its use, also between LRU and LFU.
func TestAKeyKeepsItsHeat(t *testing.T) {
	const lru, lfu = "allkeys-lru", "allkeys-lfu"
	for _, way := range []string{"format 1", "format 2", "adoption"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			for _, test := range []struct {
				from, to, heat string
				byValue        bool
				refuses        bool // the source refuses OBJECT
				least, most    int64
			}{
				{from: lru, to: lru, heat: "IDLETIME 5000", least: 5000, most: 5100},
				{from: lru, to: lru, heat: "IDLETIME 5000", byValue: true, least: 5000, most: 5100},
				{from: lfu, to: lfu, heat: "FREQ 200", least: 198, most: 200},
				{from: lru, to: lfu, heat: "IDLETIME 300", least: 1, most: 2},
				{from: lfu, to: lru, heat: "FREQ 2", least: 255, most: 600},
				{from: lru, to: lru, heat: "IDLETIME 5000", refuses: true, least: 0, most: 100},
			} {
				f, cfg := newFleet(t, 2, 2, evictingArgs...), oneAttemptConfig()
				if way != "format 1" {
					f.found()
				}
				if test.byValue {
					cfg.MaxValue = 1
				}
				from, to, key := f.db["c1"], f.db["c2"], f.keysOf("c1", "k", 1)[0]
				if way == "adoption" {
					key = f.keysOf("c2", "k", 1)[0]
				}
				f.do(from, "CONFIG SET maxmemory-policy "+test.from, "HSET "+key+" field value")
				f.do(to, "CONFIG SET maxmemory-policy "+test.to)
				measure, n, _ := strings.Cut(test.heat, " ")
				rig.Must(t, from.Do(ctxb, "RESTORE", key, 0, from.Dump(ctxb, key).Val(), "REPLACE", measure, n).Err())
				if test.refuses {
					f.do(from, "ACL SETUSER default -object")
				}
				if way == "adoption" {
					f.adopt(cfg)
				} else {
					f.publish(topology.DrainCache(f.current(), "c1"))
					f.ended(f.concluder(cfg))
				}
				got, err := to.Do(ctxb, "OBJECT", map[string]string{lru: "IDLETIME", lfu: "FREQ"}[test.to], key).Int64()
				if err != nil || got < test.least || got > test.most || to.HGet(ctxb, key, "field").Val() != "value" {
					t.Errorf("%+v: %d, %v", test, got, err)
				}
			}
		})
	}
}

func (f *fleet) tryAdopt(cfg Config) error {
	f.t.Helper()
	c, t := f.carrier(cfg, nil), f.publish(topology.BeginAdoption(f.current()))
	for name, client := range f.db {
		rig.Must(f.t, c.raise(ctxb, client, name, t.Epoch))
	}
	_, err := c.Adopt(ctxb, false, func(Adoption) {})
	return err
}

func (f *fleet) adopt(cfg Config) {
	f.t.Helper()
	rig.Must(f.t, f.tryAdopt(cfg))
}

// P9: only keys of servers that evict freely may make a destination evict, and only one that evicts freely.
func TestWhoMayMakeAServerEvict(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3, 3).found()
	c := f.carrier(testConfig(), nil)
	for _, source := range []string{"c1", "c2"} {
		f.fill(f.db[source], f.keysOf(source, "k", 500), 10_000)
	}
	f.do(f.db["c3"], "CONFIG SET maxmemory 3mb")
	for _, test := range []struct {
		c1, c2, c3 string
		mode       topology.Mode
		ttl, fits  bool
	}{
		{c1: "allkeys-lru", c2: "allkeys-random", c3: "allkeys-lfu", mode: topology.Keep, fits: true},
		{c1: "allkeys-lru", c2: "allkeys-lru", c3: "noeviction", mode: topology.Disposable},
		{c1: "allkeys-lru", c2: "noeviction", c3: "allkeys-lru", mode: topology.Disposable},
		{c1: "volatile-lru", c2: "volatile-lru", c3: "allkeys-lru", mode: topology.Keep},
		{c1: "volatile-lru", c2: "volatile-lru", c3: "allkeys-lru", mode: topology.Disposable, fits: true},
		{c1: "allkeys-lru", c2: "allkeys-lru", c3: "volatile-lru", mode: topology.Disposable},
		{c1: "allkeys-lru", c2: "allkeys-lru", c3: "volatile-lru", mode: topology.Disposable, ttl: true, fits: true},
		{c1: "allkeys-lru", c2: "allkeys-lru", c3: "volatile-lru", mode: topology.Keep, ttl: true},
	} {
		for name, policy := range map[string]string{"c1": test.c1, "c2": test.c2, "c3": test.c3} {
			f.do(f.db[name], "CONFIG SET maxmemory-policy "+policy)
			f.publish(topology.SetPlainKeys(f.current(), name, test.mode))
			if test.ttl {
				const expire = `for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('EXPIRE', key, 999) end return 0`
				rig.Must(t, f.db[name].Eval(ctxb, expire, nil).Err())
			}
		}
		next, err := topology.WeighCache(f.current(), "c3", 8)
		rig.Must(t, err)
		if err := c.Try(ctxb, next, nil); !test.fits {
			wantStop(t, err, "c3 has not enough memory")
		} else if err != nil {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

// P9: an adoption carries the keys that must not be evicted last, and leaves them where they are without room.
func TestAnAdoptionEvictsNoKeysThatMustStay(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3, 3, evictingArgs...).found()
	f.do(f.db["c1"], "CONFIG SET maxmemory-policy noeviction")
	f.do(f.db["c3"], "CONFIG SET maxmemory 4mb")
	f.fill(f.db["c1"], f.keysOf("c3", "kept", 10), 10_000)
	f.fill(f.db["c2"], f.keysOf("c3", "cached", 1000), 10_000)

	wantStop(t, f.tryAdopt(testConfig()), "c3 has not enough memory")

	if kept, cached := len(f.plain("c1")), len(f.plain("c2")); kept != 10 || cached != 0 {
		t.Errorf("c1 has %d keys and c2 %d, want 10 and 0", kept, cached)
	}
}

// P2: a destination takes what it can, also if its ledger alone, or one key, would fill it.
func TestAServerThatIsFarTooSmall(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"format 1", "format 2"} {
		f, cfg := newFleet(t, 2, 2, evictingArgs...), testConfig()
		f.do(f.db["c1"], "CONFIG SET rdbcompression no")
		if format != "format 1" {
			f.found().fill(f.db["c1"], f.keysOf("c1", strings.Repeat("k", 2000), 2500), 1)
		}
		f.do(f.db["c2"], "CONFIG SET maxmemory 4mb")
		f.fill(f.db["c1"], f.keysOf("c1", "large", 1), 8<<20)
		f.fill(f.db["c1"], f.keysOf("c1", "nearly fits", 1), 3<<20)

		f.publish(topology.DrainCache(f.current(), "c1"))
		f.ended(f.concluder(cfg))

		if left := f.plain("c1"); len(left) > 0 {
			t.Errorf("%s: c1 has %d keys", format, len(left))
		}
	}
}

// H2: what is deleted or flushed after its copy has left the ledger does not come back.
func TestTheLedgerOfADatabaseIsEvicted(t *testing.T) {
	for name, last := range map[string][]string{"DEL": {"DEL string", "SET list new"}, "FLUSHDB": {"FLUSHDB", "SET a b"}} {
		for _, source := range []string{"allkeys-lru", "noeviction"} {
			t.Run(name+" from "+source, func(t *testing.T) {
				t.Parallel()
				f := newWholeFleet(t, []int{1}, evictingArgs...)
				f.do(f.db["c1"], "CONFIG SET maxmemory-policy "+source)
				f.evictAll("c2")
				f.fillEveryType(f.in("c1", 1))
				c, goOn := f.pausedMove(1, testConfig())
				f.do(f.db["c2"], "DEL "+f.db["c2"].Keys(ctxb, topology.LedgerPrefix+"*").Val()[0])
				f.do(f.in("c1", 1), last...)
				want := f.contents(f.in("c1", 1))
				goOn()
				f.ended(c)
				f.wantContents("the new server", f.in("c2", 1), want)
				f.wantContents("the former server", f.in("c1", 1), nil)
			})
		}
	}
}

// Where the source offers it, a copy leaves the originals as cold as they were, for its evictions and the next attempt.
func TestACopyIsNoUseOfTheOriginal(t *testing.T) {
	t.Parallel()
	f := newWholeFleet(t, []int{1}, evictingArgs...)
	source := f.in("c1", 1)
	f.do(source, "SET k v")
	rig.Must(t, source.Do(ctxb, "RESTORE", "k", 0, source.Dump(ctxb, "k").Val(), "REPLACE", "IDLETIME", 5000).Err())
	offered := source.Do(ctxb, "CLIENT", "NO-TOUCH", "OFF").Err() == nil
	c, goOn := f.pausedMove(1, oneAttemptConfig())
	if idle := source.ObjectIdleTime(ctxb, "k").Val(); (idle > time.Hour) != offered {
		t.Errorf("the original is idle for %v; the server has NO-TOUCH: %v", idle, offered)
	}
	goOn()
	f.ended(c)
}

// H2: an evicted claim comes back only while the hand-over is open, and never in place of another.
func TestReclaim(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 2, 2, evictingArgs...).found()
	c, top := f.carrier(testConfig(), nil), f.publish(topology.DrainCache(f.current(), "c1"))
	d := newDriver(c, top.Handovers[0])
	all, err := c.destinations(top, d.h)
	rig.Must(t, err)
	r := &reclaimer{d: d, from: f.db["c1"], to: all[0], token: "ours"}
	for _, test := range []struct {
		step  topology.Step
		claim string
		ours  bool
	}{
		{topology.Open, "", true}, {topology.Open, "ours", true}, {topology.Open, "another's", false},
		{topology.Held, "", false}, {topology.Handed, "", false},
	} {
		_, err := d.mark(ctxb, r.from, test.step)
		rig.Must(t, err)
		if f.do(f.db["c2"], "DEL "+r.to.claim); test.claim != "" {
			f.do(f.db["c2"], "SET "+r.to.claim+" "+test.claim)
		}
		err = r.reclaim(ctxb)
		now := f.db["c2"].Get(ctxb, r.to.claim).Val()
		if (now == "ours") != test.ours || test.ours && err != nil || !test.ours && !errors.Is(err, errRevoked) {
			t.Errorf("%+v: the claim holds %q, %v", test, now, err)
		}
	}
}
