package keys

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/twemproxy"
	"ringside/internal/rig"
)

// threePooled is the key twemproxy for the tests that need no twemproxy itself.
const threePooled = `twemproxy:
  hash_tag: "{}"
  servers: [{ cache: c1, name: one }, { cache: c2, name: two, weight: 2 }, { cache: c3, name: three }]
`

var (
	poolSection = regexp.MustCompile(`(?m)^twemproxy:\n(  .*\n)+`)
	poolCache   = regexp.MustCompile(`cache: [^,]+`)
)

// startTwemproxy starts the real program before the cluster's servers, and gives the layout the key twemproxy that init
// writes for its pool.
func (c *cluster) startTwemproxy(options twemproxy.Options) *twemproxy.Server {
	c.t.Helper()
	options.Dir = c.t.TempDir()
	for _, s := range c.servers[:c.layout.servers] {
		options.Servers = append(options.Servers, s.process.Addr())
	}
	proxy, err := twemproxy.Start(c.t.Context(), options)
	rig.Must(c.t, err)
	c.t.Cleanup(func() { rig.Must(c.t, proxy.Kill()) })
	proposed := rig.Command{Dir: options.Dir}.Run(c.t, rig.Program(c.t), "init", "--from-twemproxy", proxy.File).Succeeds()
	number := 0 // the rig has its own names for the caches
	c.layout.config = poolCache.ReplaceAllStringFunc(poolSection.FindString(proposed.Stdout), func(string) string {
		number++
		return "cache: c" + strconv.Itoa(number)
	})
	return proxy
}

// variedKeys returns n keys of many lengths, with tags, broken tags, and bytes that are not ASCII.
func variedKeys(n int) dataset {
	forms := []string{
		"user:%d", "%d", "größe:%d:日本語", "\xff\x00\x80%d\xfe", "{tag%d}:a", "x{ü%d}y{z}", "{}empty:%d", "open{%d",
		"}close{%d}", "a::%d", "a:%d:b", "a long name with spaces, and more than thirty-two bytes %d",
	}
	d := dataset{}
	for i := range n {
		d[fmt.Sprintf(forms[i%len(forms)], i)] = strconv.Itoa(i)
	}
	return d
}

// P2: a team that comes from twemproxy loses no hit, whatever its pool.
func TestKeysLieWhereTwemproxyPutsThem(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	tags := []string{"{}", "", "::"}
	for i, hash := range []string{"fnv1a_64", "murmur", "md5", "crc32a", "crc16"} {
		for j, distribution := range []string{"ketama", "modula"} {
			t.Run(hash+" "+distribution, func(t *testing.T) {
				t.Parallel()
				c := newCluster(t, layout{servers: 5})
				addr := func(i int) string { return c.servers[i].process.Addr() }
				proxy := c.startTwemproxy(twemproxy.Options{
					Hash: hash, Distribution: distribution, HashTag: tags[(i+j)%len(tags)],
					Names:   map[string]string{addr(0): "Redis-10", addr(1): "", addr(2): "redis-9", addr(3): "größe"},
					Weights: map[string]int{addr(0): 3, addr(1): 2 + i, addr(3): 7},
				})
				data, through := variedKeys(100_000), connectToTwemproxy(t, proxy.Addr)
				data.each(t, through, func(pipe redis.Pipeliner, key string) { pipe.Set(t.Context(), key, data[key], 0) })
				for _, s := range c.servers {
					if n := s.direct.DBSize(t.Context()).Val(); n < 1000 {
						t.Fatalf("twemproxy has given %s only %d keys", s.name, n)
					}
				}
				c.startSidecars()
				c.wantReadable(data)
			})
		}
	}
}

// pods is an application whose pods each use one proxy. Every key has one writer, which reads it through one pod before
// it writes it through another, so any miss and any old value shows.
type pods struct {
	t       *testing.T
	clients [4]atomic.Pointer[redis.Client]
	turn    sync.RWMutex // is held for reading by a request, and for writing while a pod changes its proxy
	rounds  [writers]atomic.Int64
	stop    func()
}

func startPods(t *testing.T, first *redis.Client) *pods {
	p := &pods{t: t}
	for i := range p.clients {
		p.clients[i].Store(first)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	for writer := range writers {
		work.Go(func() {
			values := map[string]string{}
			for ctx.Err() == nil && !t.Failed() {
				for i := range keysPerWriter {
					p.use(fmt.Sprintf("pod:%d:%d", writer, i), values)
				}
				p.rounds[writer].Add(1)
				time.Sleep(writePause)
			}
		})
	}
	p.stop = sync.OnceFunc(func() {
		cancel()
		work.Wait()
	})
	t.Cleanup(p.stop)
	p.awaitRounds()
	return p
}

// use checks one key against its last value, and then sets it, deletes it or leaves it.
func (p *pods) use(key string, values map[string]string) {
	p.turn.RLock()
	defer p.turn.RUnlock()
	ctx := context.Background()
	reader, writer := p.clients[rand.IntN(len(p.clients))].Load(), p.clients[rand.IntN(len(p.clients))].Load()
	got, err := reader.Get(ctx, key).Result()
	if errors.Is(err, redis.Nil) {
		err = nil
	}
	if err != nil || got != values[key] {
		p.t.Errorf("GET %s gives %q and %v, want %q", key, got, err, values[key])
	}
	switch rand.IntN(4) {
	case 0:
		delete(values, key)
		err = writer.Del(ctx, key).Err()
	case 1:
		values[key] = strconv.Itoa(rand.Int())
		err = writer.Set(ctx, key, values[key], 0).Err()
	}
	if err != nil {
		p.t.Errorf("writing %s: %v", key, err)
	}
}

// awaitRounds returns when every key has been used again.
func (p *pods) awaitRounds() {
	p.t.Helper()
	for i := range p.rounds {
		goal := p.rounds[i].Load() + 2
		rig.Await(p.t, "the pods use their keys", func() bool { return p.rounds[i].Load() >= goal || p.t.Failed() })
	}
}

// roll points one pod after the other at the proxies in turn.
func (p *pods) roll(proxies ...*redis.Client) {
	p.t.Helper()
	for i := range p.clients {
		p.turn.Lock()
		p.clients[i].Store(proxies[i%len(proxies)])
		p.turn.Unlock()
		p.awaitRounds()
	}
}

// P2, and the documented procedure: a rolling switch, a roll-back and the adoption give no miss and no stale value.
func TestSwitchingFromTwemproxyPodByPod(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, catalog := range []bool{false, true} {
		t.Run(fmt.Sprint("catalog ", catalog), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, layout{servers: 3, spares: 1, sidecars: 2, catalog: catalog, plainKeys: "disposable"})
			proxy := c.startTwemproxy(twemproxy.Options{Hash: "fnv1a_64"})
			through := connectToTwemproxy(t, proxy.Addr)
			data, app := fill(t, through, 30_000, 0), startPods(t, through)

			c.startSidecars()
			c.asked.Run("status").Succeeds("placed as twemproxy places them")
			app.roll(c.Sidecars[0].Client, c.Sidecars[1].Client)
			c.wantReadable(data)

			app.roll(through)
			for _, s := range c.Sidecars {
				s.MustStop()
			}
			app.awaitRounds()
			wantSameKeys(t, "GET through twemproxy", data.found(t, through), data.keys())

			for _, s := range c.Sidecars {
				s.MustStart()
			}
			c.AwaitMembers()
			c.awaitRest()
			app.roll(c.Sidecars[0].Client, c.Sidecars[1].Client)
			c.asked.Run("cache", "adopt").Fails("other clients use keys", "127.0.0.1:", "Stop every twemproxy")
			rig.Must(t, proxy.Kill())
			c.asked.Run("cache", "adopt").Succeeds("keys carried to their owners")
			c.asked.Run("cache", "add", "c4", c.server("c4").relay.Addr(), "--wait").Succeeds("c4 is active")
			app.awaitRounds()
			app.stop()
			c.wantReadable(data)
			c.wantTidy()
			c.asked.Run("status").Succeeds("all is well")
		})
	}
}

// P2 and P9: the keys of a pool move onto the ring under traffic, and what twemproxy has left behind never returns.
func TestAdoptingAPoolUnderTraffic(t *testing.T) {
	t.Parallel()
	c := startCluster(t, layout{servers: 3, spares: 1, sidecars: 2, config: threePooled})
	data := fill(t, c.asked.Client, 1000, 0)
	pooled, load := c.placement(), c.startLoad()
	for _, change := range [][]string{{"add", "c4", c.server("c4").relay.Addr()}, {"drain", "c1"}} {
		c.asked.Run(append([]string{"cache"}, change...)...).Fails("ringside cache adopt")
	}
	intruder := rig.DialRedis(t, c.servers[0].process.Addr(), 0)
	for _, s := range c.servers {
		if s != c.owner("deleted") && s != c.server("c4") {
			rig.Must(t, s.direct.Set(t.Context(), "deleted", "old", 0).Err())
			rig.Must(t, s.direct.Ping(t.Context()).Err()) // the connection's last command has no key
		}
	}
	intruder.Want("(nil)", "GET", "anything")
	c.asked.Run("cache", "adopt").Fails("other clients use keys", "on c1 (last command get")
	intruder.Want("PONG", "PING")
	c.asked.Run("cache", "adopt").Fails(`"deleted"`, "cache adopt --flush")
	c.asked.Run("cache", "adopt", "--flush").Succeeds("2 keys deleted and")
	load.finish()

	c.asked.Want("(nil)", "GET", "deleted")
	c.wantReadable(data)
	c.wantTidy()
	now := c.placement()
	moved := slices.DeleteFunc(data.keys(), func(key string) bool { return slices.Equal(pooled[key], now[key]) })
	if len(moved) < len(data)/2 {
		t.Errorf("only %d of %d keys have moved", len(moved), len(data))
	}
	c.asked.Run("status").Succeeds("all is well")
}

// Until adoption ringside gives no server up and empties none, and it takes what twemproxy has written to a new
// process.
func TestAPooledServerThatRestarts(t *testing.T) {
	t.Parallel()
	c := startCluster(t, layout{servers: 3, plainKeys: "disposable", config: threePooled})
	data, victim := fill(t, c.asked.Client, 300, 0), c.server("c2")
	lost := victim.plainKeys()
	victim.kill()
	rig.Await(t, "c2 is down", func() bool { return c.changesAt(c.asked).ring() == "c1 active 1, c2 down 1, c3 active 1" })
	if got := c.asked.Try("SET", lost[0], "elsewhere"); !rig.ContainsAll(got, "CACHEDOWN") {
		t.Errorf("SET of a dead server's key gives %s", got)
	}

	rig.Must(t, victim.process.Restart(t.Context()))
	rig.Eventually(t, func() error { return victim.direct.Set(t.Context(), lost[0], "by twemproxy", 0).Err() })
	victim.relay.Heal()
	c.asked.AwaitReply("by twemproxy", "GET", lost[0])
	c.wantReadable(data.without(lost))
}

// A cluster that has begun with a wrong pool says so, and the cure that it names loses no key.
func TestAWrongPoolIsNamedAndCorrected(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, config: threePooled})
	data := fill(t, c.asked.Client, 1000, 0)
	restart := func(config string, anew bool) {
		c.asked.MustStop()
		if anew {
			rig.Command{}.Run(t, c.asked.Binary, "uninstall", "-c", c.asked.ConfigFile, "--yes").Succeeds()
		}
		c.Plan.Config = config
		c.asked.MustStart()
		c.awaitRest()
	}
	restart(strings.Replace(threePooled, "two", "tow", 1), true)
	c.asked.Run("status").Fails("that the key twemproxy places elsewhere", "ringside uninstall")
	restart(threePooled, false)
	c.asked.Run("status").Fails("is not the one that the cluster began with")
	restart(threePooled, true)
	c.asked.Run("status").Succeeds()
	c.wantReadable(data)
}

// Without the key twemproxy, a key that a client has deleted does not come back with the adoption.
func TestDeletingAKeyBeforeItsAdoption(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{servers: 3})
	data := fill(t, c.servers[0].direct, 300, 1)
	c.startSidecars()
	visible := data.found(t, c.asked.Client)
	hidden := data.without(visible).keys()
	c.asked.Want("0", "DEL", hidden[0])
	c.asked.Want("1", "UNLINK", hidden[1], visible[0], hidden[2])

	// This key is deleted after the adoption has read it, and before its owner stores it.
	var deleted atomic.Bool
	c.owner(hidden[3]).filters.add(func(command []string) {
		storesKey := slices.Contains(command, hidden[3]) && slices.ContainsFunc(command, func(argument string) bool {
			return argument != hidden[3] && strings.Contains(argument, data[hidden[3]])
		})
		if storesKey && !deleted.Swap(true) && c.asked.Try("DEL", hidden[3]) != "0" {
			t.Error("DEL fails during the adoption")
		}
	})
	c.asked.Run("cache", "adopt").Succeeds()
	left := data.without([]string{hidden[0], hidden[1], hidden[2], hidden[3], visible[0]})
	wantSameKeys(t, "the servers", slices.Collect(maps.Keys(c.placement())), left.keys())
	c.wantReadable(left)
}

// P9: an adoption that is cancelled half-way, or whose sidecar is killed, loses no key and can be completed.
func TestAnInterruptedAdoptionOfAPool(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, at := range []step{copying, beforeHold, held, sealed, switched} {
		t.Run("killed "+at.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, layout{servers: 3, sidecars: 2, config: threePooled})
			data, load, trap := fill(t, c.asked.Client, manyKeys, 0), c.startLoad(), c.trapAt(at)
			c.asked.Begin("cache", "adopt")
			trap.await()
			load.outage.Store(true)
			rig.Must(t, c.asked.Kill())
			c.asked = c.Sidecars[1]
			trap.release()
			c.First().MustStart()
			c.awaitRest()
			load.finish()
			c.wantReadable(data)
			c.wantTidy()
			c.asked.Run("cache", "weight", "c1", "2", "--wait").Succeeds()
		})
	}
	t.Run("cancelled", func(t *testing.T) {
		t.Parallel()
		c := startCluster(t, layout{servers: 3, sidecars: 2, config: threePooled})
		data, load := fill(t, c.asked.Client, manyKeys, 0), c.startLoad()
		trap := c.trapAt(beforeHold, c.server("c1"))
		adopt := c.asked.Begin("cache", "adopt")
		trap.await()
		rig.Await(t, "c2 has switched", func() bool { return c.changesAt(c.asked).hasSwitched("c2") })
		epoch := c.changesAt(c.asked).Epoch
		cancel := c.asked.Begin("cache", "cancel", "--wait")
		rig.Await(t, "the cancel is committed", func() bool { return c.changesAt(c.asked).Epoch > epoch })
		trap.release()
		cancel().Succeeds()
		adopt().Fails("were cancelled")
		c.asked.Run("status").Succeeds("an adoption was cancelled")
		load.awaitRound()
		c.wantReadable(data)

		c.asked.Run("cache", "adopt").Succeeds()
		load.finish()
		c.wantReadable(data)
		c.wantTidy()
	})
}

// P2: a pool of full servers is adopted like an empty one, and what they evict for that is little and cold. On
// smaller servers, Redis's own memory for the commands of a hand-over would outweigh the copies.
func TestAdoptingAFullPool(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3, config: threePooled, redisArgs: evicting("allkeys-lru", "16mb")})
	hot := restore(t, c.asked.Client, "hot:", hotKeys, "IDLETIME", 0)
	c.fillUp([]any{"IDLETIME", 3600}, "c1", "c2", "c3")
	before := len(c.placement())
	c.asked.Run("cache", "adopt").Succeeds()
	if after := len(c.placement()); after < before*3/4 {
		t.Errorf("%d of %d keys are left", after, before)
	} else {
		t.Logf("%d of %d keys are left", after, before)
	}
	if found := len(hot.found(t, c.asked.Client)); found < hotKeys*99/100 {
		t.Errorf("%d of %d hot keys are left", found, hotKeys)
	}
	c.wantTidy()
	c.asked.Run("status").Succeeds()
}
