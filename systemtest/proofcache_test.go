package systemtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/localcluster"
	"ringside/ring"
)

// The cache servers of TestProof. All but one keep plain keys, and have on disk what they have acknowledged. The
// disposable one has copies of rows only, so that it can come back empty or with a snapshot, be given up and rejoin.

const (
	disposableCache = "c3"
	// steadyCache is never drained, or the disposable one could come to own all keys.
	steadyCache = "c1"
	// addedCache is the spare's name in the ring.
	addedCache = "c4"
	// heaviest is the largest weight of a server. The disposable one and the added one always have 1.
	heaviest = 3
)

// keepPlainKeys puts all servers in mode keep, and lets those write an AOF that are to stay so.
func keepPlainKeys(o *localcluster.Options) {
	durable := []string{"--appendonly", "yes", "--appendfsync", "always"}
	o.CacheArgs = map[string][]string{"c1": durable, "c2": durable, "spare": durable}
	o.Config += "plain_keys: keep\n"
}

// staysOnKeepServers returns whether no ring that the schedule can make gives a key to the disposable server.
func staysOnKeepServers(t *testing.T) func(key string) bool {
	t.Helper()
	exposed := make([]bool, ring.Vnodes)
	for steady := uint32(1); steady <= heaviest; steady++ {
		for other := range uint32(heaviest + 1) {
			for added := range uint32(2) {
				placement, err := ring.Place([]ring.Node{
					{Name: steadyCache, Weight: steady}, {Name: "c2", Weight: other},
					{Name: disposableCache, Weight: 1}, {Name: addedCache, Weight: added},
				}, ring.CacheSalt, ring.DefaultParams())
				if err != nil {
					t.Fatal(err)
				}
				names := placement.Names()
				for v, owner := range placement.Table() {
					exposed[v] = exposed[v] || names[owner] == disposableCache
				}
			}
		}
	}
	return func(key string) bool { return !exposed[ring.Vnode(ring.CacheKey([]byte(key)))] }
}

// cachesToHurt lists the disposable server twice: it alone shows rows a server that has forgotten.
func cachesToHurt(c *cluster) []*localcluster.Cache {
	all := []*localcluster.Cache{{Name: addedCache, Server: c.Spares[0].Server}}
	for _, s := range c.Caches {
		if all = append(all, s); s.Name == disposableCache {
			all = append(all, s)
		}
	}
	return all
}

// hurtCache has resyncs in the lane of hurtRedis: a server that is killed before its AOF is rewritten loses keys.
func (s *schedule) hurtCache(rnd *rand.Rand) (string, error) {
	s.cacheFault.Lock()
	defer s.cacheFault.Unlock()
	if rnd.IntN(6) > 0 {
		return s.hurtRedis(rnd)
	}
	c := s.caches[rnd.IntN(len(s.caches))]
	return "a Redis gets old entries by a resync: " + c.Name, s.resync(c, rnd)
}

// entriesOfUsers matches the names of the entries of the proof's rows.
const entriesOfUsers = "rs:[0-9]*:user:*"

// evictCopies lets a server forget its entries. Poison stays: without it a writer that dies after its commit may leave
// an old copy, which package cache does not promise to prevent.
func (s *schedule) evictCopies(rnd *rand.Rand) (string, error) {
	return s.evictAllButPoison(rnd, entriesOfUsers)
}

func (s *schedule) evictAllButPoison(rnd *rand.Rand, pattern string) (string, error) {
	const script = `
for _, name in ipairs(redis.call('KEYS', ARGV[1])) do
  if redis.call('GETRANGE', name, 0, 0) ~= 'P' then redis.call('DEL', name) end
end
return 0`
	c := s.caches[rnd.IntN(len(s.caches))]
	client := directClient(c.Addr())
	defer client.Close()
	err := client.Eval(context.Background(), script, nil, pattern).Err()
	return fmt.Sprintf("entries are evicted: %s", c.Name), err
}

// directClient speaks to a Redis server past the sidecars, and sends no command twice.
func directClient(addr string) *redis.Client {
	return redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, DialerRetries: 1, ReadTimeout: replyLimit})
}
