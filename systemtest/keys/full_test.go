package keys

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

const (
	// A server of fullMemory holds about fullKeys values of smallValue bytes.
	fullMemory, fullKeys, smallValue = "4mb", 13_000, 100
	hotKeys                          = 1500
)

func evicting(policy, memory string) []string {
	return []string{"--maxmemory", memory, "--maxmemory-policy", policy}
}

func (s *server) evicted() int {
	s.t.Helper()
	n, err := strconv.Atoi(s.info("evicted_keys"))
	rig.Must(s.t, err)
	return n
}

// restore writes keys with a TTL, whose use their server takes to be as heat says: the last arguments of RESTORE.
func restore(t *testing.T, client *redis.Client, prefix string, n int, heat ...any) dataset {
	t.Helper()
	value := strings.Repeat(".", smallValue)
	rig.Must(t, client.Set(t.Context(), "pattern", value, 0).Err())
	payload, err := client.Dump(t.Context(), "pattern").Result()
	rig.Must(t, err)
	d := dataset{}
	for i := range n {
		d[fmt.Sprint(prefix, i)] = value
	}
	d.each(t, client, func(pipe redis.Pipeliner, key string) {
		pipe.Do(t.Context(), append([]any{"RESTORE", key, 3600_000, payload, "REPLACE"}, heat...)...)
	})
	return d
}

// fillUp writes cold keys until each of the servers has evicted some more.
func (c *cluster) fillUp(cold []any, names ...string) {
	c.t.Helper()
	for _, name := range names {
		s := c.server(name)
		for before := s.evicted(); s.evicted() == before; {
			restore(c.t, c.asked.Client, fmt.Sprintf("cold:%s:%s:", name, s.info("total_commands_processed")), 2000, cold...)
		}
	}
}

// P2: full servers are changed like empty ones, and what they evict for that is cold.
func TestFullServersAreChanged(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		policy    string
		hot, cold []any // nil: the policy does not tell them apart
	}{
		{"allkeys-lru", []any{"IDLETIME", 0}, []any{"IDLETIME", 3600}},
		{"allkeys-lfu", []any{"FREQ", 30}, []any{"FREQ", 2}},
		{"volatile-lru", []any{"IDLETIME", 0}, []any{"IDLETIME", 3600}},
		{policy: "allkeys-random"},
	} {
		t.Run(tc.policy, func(t *testing.T) {
			rig.SoakIf(t, tc.policy != "allkeys-lru")
			t.Parallel()
			c := startCluster(t, layout{servers: 3, spares: 1, redisArgs: evicting(tc.policy, fullMemory)})
			hot := restore(t, c.asked.Client, "hot:", hotKeys, tc.hot...)
			change := func(args ...string) {
				t.Helper()
				c.asked.Run(append(args, "--wait")...).Succeeds()
				if found := len(hot.found(t, c.asked.Client)); tc.hot != nil && found < hotKeys*99/100 {
					t.Errorf("after %s, %d of %d hot keys are left", args, found, hotKeys)
				}
				c.wantTidy()
			}
			c.fillUp(tc.cold, "c1", "c2", "c3")
			c.asked.Run("status").Succeeds()
			rig.Command{}.Run(t, c.asked.Binary, "doctor", "-c", c.asked.ConfigFile).Succeeds()

			change("cache", "add", "c4", c.server("c4").relay.Addr())
			c.fillUp(tc.cold, "c2")
			change("cache", "weight", "c2", "2")
			c.fillUp(tc.cold, "c3")
			change("cache", "drain", "c1")

			c.server("c2").kill()
			rig.Await(t, "the others have the share of c2", func() bool {
				return strings.Contains(c.changesAt(c.asked).ring(), "c2 down")
			})
			c.awaitRest()
			rig.Await(t, "all keys are served", func() bool {
				return c.asked.Client.Exists(t.Context(), hot.keys()...).Err() == nil
			})
			c.fillUp(tc.cold, "c3", "c4")
			c.server("c2").start()
			rig.Await(t, "c2 is back", func() bool { return strings.Contains(c.changesAt(c.asked).ring(), "c2 active") })
			c.wantTidy()
			c.asked.Run("status").Succeeds()
		})
	}
}

// purging is the step switched, also where the driver does not ask the ledger.
var purging = step{"deleting originals", func(_ *server, command []string) bool {
	return isScript(command) && command[len(command)-2] == "handed"
}}

// H2: a hand-over ends without its claims, its ledgers and its lease, and leaves no value behind that a later change
// could serve.
func TestTheKeysOfAHandoverAreEvicted(t *testing.T) {
	t.Parallel()
	const goesOn, cancelled, killed = "it goes on", "it is cancelled", "its driver is killed"
	for _, source := range []string{"allkeys-lru", "noeviction"} {
		for _, at := range []step{copying, beforeHold, held, sealed, purging} {
			for _, then := range []string{goesOn, cancelled, killed} {
				name := fmt.Sprintf("from %s %s and %s", source, at.name, then)
				t.Run(name, func(t *testing.T) {
					rig.SoakIf(t, name != "from allkeys-lru copying and "+killed)
					t.Parallel()
					c := newCluster(t, layout{servers: 2, sidecars: 2, redisArgs: evicting("allkeys-lru", "100mb")})
					c.server("c1").configure("maxmemory-policy", source)
					c.server("c2").evictOnce()
					c.startSidecars()
					data := fill(t, c.asked.Client, manyKeys, 0)
					trap := c.trapAt(at)

					c.asked.Run("cache", "drain", "c1").Succeeds()
					trap.await()
					c.evictHandoverKeys()
					if at.name == copying.name {
						data.deleteHalf(t, c.asked.Client)
					}
					switch then {
					case cancelled:
						c.asked.Run("cache", "cancel").Succeeds()
					case killed:
						driver, other := c.driver()
						rig.Must(t, driver.Kill())
						c.asked = other
					}
					trap.release()
					c.wantTidy()
					c.wantExactly(data)
					for _, s := range c.Sidecars {
						if !slices.Contains(c.Running(), s) {
							s.MustStart()
						}
					}
					c.AwaitMembers()

					data.deleteHalf(t, c.asked.Client)
					if then == cancelled {
						c.asked.Run("cache", "drain", "c1", "--wait").Succeeds()
					} else {
						c.asked.Run("cache", "weight", "c1", "1", "--wait").Succeeds()
					}
					c.wantTidy()
					c.wantExactly(data)
				})
			}
		}
	}
}

// evictOnce lets an empty server evict a key, so that its statistics are those of a full one.
func (s *server) evictOnce() {
	s.t.Helper()
	rig.Must(s.t, s.direct.Set(s.t.Context(), "cold", "x", 0).Err())
	s.configure("maxmemory", "1")
	rig.Await(s.t, "a key is evicted", func() bool { return s.evicted() > 0 })
	s.configure("maxmemory", "100mb")
}

// evictHandoverKeys deletes all claims, ledgers and leases.
func (c *cluster) evictHandoverKeys() {
	c.t.Helper()
	for _, s := range c.servers {
		for _, key := range slices.Concat(s.keys("rs:cop*"), s.keys("rs:driver:*")) {
			rig.Must(c.t, s.direct.Del(c.t.Context(), key).Err())
		}
	}
}

// deleteHalf deletes every other key, and gives the rest new values.
func (d dataset) deleteHalf(t *testing.T, client *redis.Client) {
	t.Helper()
	keep := false
	d.each(t, client, func(pipe redis.Pipeliner, key string) {
		if keep = !keep; keep {
			d[key] += "+"
			pipe.Set(t.Context(), key, d[key], 0)
		} else {
			delete(d, key)
			pipe.Del(t.Context(), key)
		}
	})
}

// wantExactly checks that clients see the dataset, and no other key.
func (c *cluster) wantExactly(d dataset) {
	c.t.Helper()
	c.wantReadable(d)
	visible, err := c.asked.Client.Keys(c.t.Context(), "*").Result()
	rig.Must(c.t, err)
	wantSameKeys(c.t, "KEYS", visible, d.keys())
}

// P2: the full servers of another proxy are adopted, also after clients have filled some keys in on their owners.
func TestFullServersAreAdopted(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{servers: 3, redisArgs: evicting("allkeys-lru", fullMemory)})
	hot := dataset{}
	for _, s := range c.servers {
		restore(t, s.direct, "cold:"+s.name+":", fullKeys*3/2, "IDLETIME", 3600)
		maps.Copy(hot, restore(t, s.direct, "hot:"+s.name+":", hotKeys, "IDLETIME", 0))
		rig.Must(t, s.direct.Del(t.Context(), "pattern").Err())
		if s.evicted() == 0 {
			t.Fatalf("%s is not full", s.name)
		}
	}
	c.startSidecars()
	for _, key := range hot.keys()[:100] {
		hot[key] = "newer"
		rig.Must(t, c.asked.Client.Set(t.Context(), key, hot[key], 0).Err())
	}

	c.asked.Run("cache", "adopt").Succeeds("carried to their owners and", "deleted that their owners had")

	if found := len(hot.found(t, c.asked.Client)); found < len(hot)*99/100 {
		t.Errorf("%d of %d hot keys are left", found, len(hot))
	}
	c.wantTidy()
	c.asked.Run("status").Succeeds()
}
