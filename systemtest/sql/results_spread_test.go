package sql

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// spreadResults is how many results a spread has: half by a keyed column, and half of whole tables.
const spreadResults = 1200

// A spread is a warm cache of results with evenly spread keys, which two sidecars read.
type spread struct {
	*cluster
	readers []*client
}

func (s spread) metric(name string) (sum float64) {
	for _, sidecar := range s.Sidecars {
		sum += sidecar.Metric(name)
	}
	return sum
}

func (s spread) misses() float64 { return s.metric("ringside_sql_result_misses_total") }

// pass reads each result once, and reports whether all were hits.
func (s spread) pass() bool {
	before := s.metric("ringside_sql_result_hits_total")
	for i := range spreadResults / 2 {
		s.readers[i%2].want("0", "select count(*) from posts, notes where author = $1", i)
		s.readers[i%2].want("0", "select count(*) from posts, notes where author > $1", i)
	}
	return s.metric("ringside_sql_result_hits_total")-before == spreadResults
}

// awaitRing reads until the shard has finished with a topology in which a server has a state, and all are hits again.
func (s spread) awaitRing(server string, state topology.State) {
	s.Helper()
	direct := connect(s, s.direct(0, "ringside"))
	defer direct.close()
	rig.Await(s, server+" is "+string(state), func() bool {
		var encoded []byte
		rig.Must(s, direct.QueryRow(s.Context(), "select topology from ringside.view").Scan(&encoded))
		t, err := topology.Decode(encoded)
		rig.Must(s, err)
		at := t.CacheIndex(server)
		return s.pass() && at >= 0 && t.Caches[at].State == state && !t.Changing()
	})
}

// commandCalls returns how often each server has run the commands.
func commandCalls(t testing.TB, servers []*realredis.Server, commands ...string) (calls []int) {
	for _, server := range servers {
		stats, sum := rig.DialRedis(t, server.Addr(), 0).Try("INFO", "commandstats"), 0
		for _, command := range commands {
			if label := "cmdstat_" + command + ":calls="; strings.Contains(stats, label) {
				sum += numberAfter(label, stats)
			}
		}
		calls = append(calls, sum)
	}
	return calls
}

// Promise P2 for cached results: a server takes part in its share of the hits, and takes only that share with it.
func TestEachCacheServerHasItsShareOfResults(t *testing.T) {
	t.Parallel()
	for _, n := range rig.Size([]int{4}, []int{4, 8}) {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			shareOfResults(t, n, rig.Size(1, n))
		})
	}
}

// shareOfResults adds the last of n servers, and then takes each of the first victims away and back.
func shareOfResults(t *testing.T, n, victims int) {
	p := postsPlan(2, 1)
	p.config, p.defaultLimits = "verify_rate: 0", true
	s := spread{cluster: startServers(t, p, n-1).startSidecars(p, nil)}
	s.key("posts", enrolment.Keying{Columns: "author"})
	for _, sidecar := range s.Sidecars {
		r := newResultReader(t, sidecar, "app")
		r.awaitRoute("by public.posts.author", "select from posts where author = 1")
		s.readers = append(s.readers, r.client)
	}
	rig.Await(t, "a warm cache", s.pass)
	within := func(what string, share float64) {
		t.Logf("%s: %.2f/N", what, share*float64(n))
		if share == 0 || share > 1.5/float64(n) {
			t.Errorf("%s: %.0f %% of all, with %d servers", what, 100*share, n)
		}
	}
	loses := func(server string, state topology.State, change func()) {
		before := s.misses()
		change()
		s.awaitRing(server, state)
		within(fmt.Sprintf("results lost until %s is %s", server, state), (s.misses()-before)/spreadResults)
	}

	last := fmt.Sprint("c", n)
	s.caches = append(s.caches, rig.Redis(t))
	loses(last, topology.Active, func() { s.First().MustRun("cache", "add", last, s.caches[n-1].Addr()) })
	before := commandCalls(t, s.caches, "mget")
	s.pass()
	for i, calls := range commandCalls(t, s.caches, "mget") {
		within(fmt.Sprint("lookups on c", i+1), float64(calls-before[i])/spreadResults)
	}
	for i, server := range s.caches[:victims] {
		name := fmt.Sprint("c", i+1)
		loses(name, topology.Down, func() { rig.Must(t, server.Kill()) })
		loses(name, topology.Active, func() { rig.Must(t, server.Restart(t.Context())) })
		loses(name, topology.Draining, func() { s.First().MustRun("cache", "drain", name) })

		// The drained server misses this write, and comes back with its results and its copies of the tokens.
		s.readers[0].exec("insert into notes values (1, 'unseen')")
		s.First().MustRun("cache", "weight", name, "1", "--wait")
		for author := 1; author <= 50; author++ {
			s.readers[1].want("1", "select count(*) from posts, notes where author = $1", author)
		}
		s.readers[0].exec("delete from notes")
		s.awaitRing(name, topology.Active)
	}
}

// Where all reads of a table are narrowed, the sidecars switch its own token off, and a commit no longer costs more
// with more servers.
func TestANarrowedCommitCostsTheSameOnMoreServers(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const commits = 400
	perCommit := map[int]float64{}
	for _, n := range []int{2, 8} {
		p := postsPlan(2, 1)
		c := startServers(t, p, n).startSidecars(p, nil)
		writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
		direct := connect(t, c.direct(0, "ringside"))
		rig.Within(t, 3*time.Minute, "the table's own token is off", func() bool {
			writer.exec("update posts set tag = tag where author = $1", 1)
			for author := 1; author <= 50; author++ {
				r.want("1", postsBy, author)
			}
			return direct.exec(`select exists (select from pg_trigger where position('\x0000'::bytea in tgargs) > 0)`) == "t"
		})
		scripts := func() int {
			return each.Sum(commandCalls(t, c.caches, "evalsha", "eval"), func(n int) int { return n })
		}
		before := scripts()
		for i := range commits {
			writer.exec("update posts set tag = tag where author = $1", 1+i%50)
		}
		perCommit[n] = float64(scripts()-before) / commits
	}
	t.Logf("commands for a commit, by servers: %v", perCommit)
	if math.Round(perCommit[2]) != 2 || math.Round(perCommit[8]) != 2 { // the rest are the probes of the servers
		t.Error("want one poison and one deletion")
	}
}

// Promise P6: the tokens of values count against result_rate, and expire.
func TestTokensStayWithinTheRate(t *testing.T) {
	t.Parallel()
	const rate, burst, tokenBytes = 16 << 10, 8, 136
	p := postsPlan(1, 1)
	p.endpoint = append(p.endpoint, "result_rate: 16KiB")
	c := startServers(t, p, 1).startSidecars(p, nil)
	c.key("posts", enrolment.Keying{Columns: "author"})
	r := newResultReader(t, c.First(), "app")
	r.awaitRoute("by public.posts.author", "select from posts where author = 1")
	began := time.Now()
	for i := range 250 {
		authors := make([]int, 32)
		for j := range authors {
			authors[j] = 100 + 32*i + j
		}
		r.want("0", "select count(*) from posts where author = any ($1)", authors)
	}
	allowed := rate * (burst + time.Since(began).Seconds()) / tokenBytes
	tokens := numberAfter("", c.onCaches("EVAL", `local k = redis.call('KEYS', 'rs:*token:[0-9a-f]???????=*')
for _, key in ipairs(k) do if redis.call('TTL', key) < 0 or redis.call('TTL', key) > 1200 then return 0 end end return #k`, 0)[0])
	if tokens == 0 || float64(tokens) > allowed {
		t.Errorf("%d tokens, want up to %.0f that all expire within twice result_ttl", tokens, allowed)
	}
}
