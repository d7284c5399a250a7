package sql

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/enrolment"
	"ringside/internal/resultcache"
	"ringside/internal/rig"
	"ringside/internal/tabletoken"
	"ringside/sidecar/admin"
)

// The patterns of the names of results, and of the tokens of values.
const (
	resultNames     = "rs:*" + resultcache.Prefix + "*"
	valueTokenNames = "rs:*" + tabletoken.Prefix + "[0-9a-f]???????=*"
)

// A livesCluster has one sidecar and one cache server that does not evict.
type livesCluster struct {
	*cluster
	reader resultReader
	redis  *rig.RedisClient
	shapes int // that storeUnread has used
}

// startLives starts a livesCluster. maxmemory may be 0, and endpoint has more pairs of `postgres:`.
func startLives(t testing.TB, p plan, maxmemory int, endpoint ...string) *livesCluster {
	t.Helper()
	p.endpoint = slices.Concat(p.endpoint, endpoint)
	c := &livesCluster{cluster: startServers(t, p, 1)}
	c.redis = rig.DialRedis(t, c.caches[0].Addr(), 0)
	c.onCaches("CONFIG", "SET", "maxmemory", maxmemory, "maxmemory-policy", "noeviction")
	c.startSidecars(p, nil)
	c.reader = newResultReader(t, c.First(), "app")
	c.reader.hit("0", "select count(*) from notes")
	return c
}

// A storedKey is a key on the cache server.
type storedKey struct {
	life time.Duration // that it has left
	size int64         // in the server's memory
}

// keys returns those that match a pattern, by name.
func (c *livesCluster) keys(pattern string) map[string]storedKey {
	c.Helper()
	const script = `local all = {}
		for _, key in ipairs(redis.call('KEYS', ARGV[1])) do
			table.insert(all, {key, redis.call('PTTL', key), redis.call('MEMORY', 'USAGE', key)})
		end
		return all`
	all, err := c.redis.Client.Eval(c.Context(), script, nil, pattern).Slice()
	rig.Must(c, err)
	keys := map[string]storedKey{}
	for _, one := range all {
		fields := one.([]any)
		keys[fields[0].(string)] = storedKey{time.Duration(fields[1].(int64)) * time.Millisecond, fields[2].(int64)}
	}
	return keys
}

// longestLife returns the longest life that a key of a pattern has left; 0 if there is no such key.
func (c *livesCluster) longestLife(pattern string) (longest time.Duration) {
	for _, key := range c.keys(pattern) {
		longest = max(longest, key.life)
	}
	return longest
}

// usedMemory returns that of the cache server, in bytes.
func (c *livesCluster) usedMemory() int {
	return numberAfter("used_memory:", c.redis.Try("INFO", "memory"))
}

// fillTo writes plain keys through the sidecar until the cache server uses so many bytes. None may be refused.
func (c *livesCluster) fillTo(bytes int) {
	c.Helper()
	for used := c.usedMemory(); used < bytes; used = c.usedMemory() {
		c.First().Want("OK", "SET", fmt.Sprint("plain:", time.Now().UnixNano()), strings.Repeat("x", 60_000))
	}
}

// storeUnread reads a result of about size bytes that nobody reads again, and reports whether it was stored. Each has
// a shape of its own, which cannot have backed off.
func (c *livesCluster) storeUnread(size int) bool {
	const stored = "ringside_sql_result_stored_bytes_total"
	c.shapes++
	before := c.First().Metric(stored)
	c.reader.exec(fmt.Sprintf("select repeat('x', %d) as c%d, count(*) from notes", size, c.shapes))
	return c.First().Metric(stored) > before
}

// awaitNewLife stores results until a new one has a life of more than least, and at most most.
func (c *livesCluster) awaitNewLife(least, most time.Duration) {
	c.Helper()
	rig.Await(c, fmt.Sprintf("a new result lives for %v to %v", least, most), func() bool {
		earlier := c.keys(resultNames)
		c.storeUnread(1)
		for name, key := range c.keys(resultNames) {
			if _, old := earlier[name]; !old && key.life > least && key.life <= most {
				return true
			}
		}
		return false
	})
}

// result_ttl is an upper bound: the fuller a server is, the shorter are the lives of its results and tokens.
func TestLivesFollowTheMemoryOfTheCacheServer(t *testing.T) {
	t.Parallel()
	const maxmemory = 16 << 20
	c := startLives(t, postsPlan(1, 1), maxmemory, "result_ttl: 6h", "result_rate: 32KiB")
	c.key("posts", enrolment.Keying{Columns: "author"})
	c.reader.awaitRoute("by public.posts.author", "select from posts where author = 1")
	c.reader.hit("1", postsBy, 1)
	c.awaitNewLife(5*time.Hour, 6*time.Hour)
	if life := c.longestLife(valueTokenNames); life < 11*time.Hour || life > 12*time.Hour {
		t.Errorf("the token of a value lives for %v, want twice result_ttl", life)
	}

	c.fillTo(maxmemory / 2)
	c.awaitNewLife(5*time.Minute, 10*time.Minute)
	if life := c.longestLife(resultNames); life < 5*time.Hour {
		t.Errorf("at half of maxmemory, the earlier results have only %v left", life)
	}

	c.fillTo(maxmemory / 100 * 68)
	c.awaitNewLife(0, time.Minute)
	rig.Await(t, "the earlier results and tokens have lost their long lives", func() bool {
		return max(c.longestLife(resultNames), c.longestLife(valueTokenNames)) <= 10*time.Minute
	})
	c.reader.kept("1", postsBy, 1)

	c.onCaches("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	c.awaitNewLife(5*time.Hour, 6*time.Hour)
	c.onCaches("CONFIG", "SET", "maxmemory", 0) // now it never evicts, and uses more than a third of the quota
	c.awaitNewLife(5*time.Minute, 10*time.Minute)
}

// A lookup with the client's clock stores little, says why, and gives the choice of keyed columns nothing to go by.
func TestAStatementWhoseValuesNeverRepeat(t *testing.T) {
	t.Parallel()
	const (
		unique, reads = "select count(*) from posts where id = 1 and author < $1", 1000
		text          = "select count(*) from posts where id = "
	)
	c := startLives(t, postsPlan(1, 1), 0)
	clock := 1000
	for range reads {
		clock++
		c.reader.want("1", unique, clock)
	}
	if stored := len(c.keys(resultNames)); stored > 256+reads/32 {
		t.Errorf("%d reads have stored %d results", reads, stored)
	}
	neverRepeats := func(s admin.Statement) bool {
		return strings.HasPrefix(s.Text, text) && strings.Contains(s.NotCached, "its values never repeat")
	}
	rig.Await(t, "the reason in the table of statements", func() bool {
		clock++
		c.reader.want("1", unique, clock)
		return slices.ContainsFunc(pageAs[admin.Statements](c.cluster, "/statements?n=100").Statements, neverRepeats)
	})

	// Once the reads by author have had their column keyed, the tuner has weighed those by id too.
	rig.Await(t, "a keyed column", func() bool {
		c.reader.exec("update posts set tag = tag where id = 50")
		for author := 2; author < 12; author++ {
			clock++
			c.reader.want("1", unique, clock)
			c.reader.want("1", postsBy, author)
		}
		return strings.Contains(c.reader.exec("explain (route) "+postsBy, 1), "by public.posts.author")
	})
	route := c.reader.awaitRoute("its result is cached", unique, 1)
	if strings.Contains(route, "by public.posts.id") {
		t.Errorf("a column is keyed for values that never repeat: %s", route)
	}
	c.reader.hit("1", unique, clock)
}

// A result may live for hours, and each of its hits is credited with the time of its miss.
func TestAHitSavesNoWaitForASession(t *testing.T) {
	t.Parallel()
	const blocked, held = 8, 500 * time.Millisecond
	p := resultsPlan(1, 1)
	p.maxConnections = 6
	c := install(t, p)
	r, locker := newResultReader(t, c.First(), "app"), connect(t, c.direct(0, "app"))
	r.hit("0", "select count(*) from notes")
	awaitClients := func(n float64) {
		rig.Await(t, "the clients have sessions, or wait for them", func() bool {
			return r.sidecar.Metric("ringside_sql_sessions_in_use")+r.sidecar.Metric("ringside_sql_queue_waiting") == n
		})
	}

	locker.exec("select pg_advisory_lock(1)")
	var clients sync.WaitGroup
	for range blocked {
		client := connect(t, c.endpoint())
		clients.Go(func() { client.exec("select pg_advisory_xact_lock_shared(1)") })
	}
	awaitClients(blocked)
	began := time.Now()
	clients.Go(func() { r.want("0", "select count(*) from labels") })
	awaitClients(blocked + 1)
	time.Sleep(held)
	locker.exec("select pg_advisory_unlock(1)")
	clients.Wait()

	before := r.sidecar.Metric("ringside_sql_result_saved_seconds_total")
	r.hit("0", "select count(*) from labels")
	withoutWait := time.Since(began) - held
	if saved := r.sidecar.Metric("ringside_sql_result_saved_seconds_total") - before; saved > withoutWait.Seconds() {
		t.Errorf("a hit has saved %v s, although all but the wait has taken %v", saved, withoutWait)
	}
}
