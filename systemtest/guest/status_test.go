package guest

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// A failure is something that `ringside status` and the ring page must name in their first line, without any traffic.
type failure struct {
	name        string
	headline    string
	cause, cure func()
	frozen      *sidecar // that cannot be asked meanwhile
}

// failures starts a cluster whose shard is the catalog too, and returns the ways to break it.
func failures(t testing.TB) (*cluster, []failure) {
	c := prepare(t, plan{
		schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2, ownServer: true, viewTTL: "1s",
	})
	follower := c.sidecars[1]
	follower.start() // alone, so that it gets the shard's lease
	c.eventually(follower.following)
	c.first().start()
	c.awaitFollowing()

	type server struct{ Addr string }
	addr := decode[struct{ Caches []server }](c, follower.mustRun("ring", "--json")).Caches[0].Addr
	cache := redis.NewClient(&redis.Options{Addr: addr})
	c.Cleanup(func() { _ = cache.Close() }) // no reply is wanted any more
	limitMemory := func(bytes string) {
		c.must(cache.Do(c.Context(), "CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", bytes).Err())
	}
	const down = "shard s1 is down"
	return c, []failure{
		{
			name: "frozen-follower", headline: "sidecar a2 does not answer, so invalidation is degraded on shard s1",
			cause: func() { c.must(follower.Signal(syscall.SIGSTOP)) },
			cure:  func() { c.must(follower.Signal(syscall.SIGCONT)) }, frozen: follower,
		},
		{
			name: "unfollowed-keyspace", headline: "invalidation is off for keyspace user on shard s1",
			cause: func() { c.exec("alter table users replica identity nothing") },
			cure:  func() { c.exec("alter table users replica identity default") },
		},
		{
			name: "full-cache", headline: "cache server c1 is full",
			cause: func() { limitMemory("1") }, cure: func() { limitMemory("0") },
		},
		{
			name: "frozen-shard", headline: down,
			cause: func() { c.must(c.server.Pause()) }, cure: func() { c.must(c.server.Resume()) },
		},
		{
			name: "smart-shutdown", headline: down, // the server waits for the sidecars' sessions
			cause: func() { c.must(syscall.Kill(c.server.PID(), syscall.SIGTERM)) },
			cure:  func() { c.must(errors.Join(c.server.Kill(), c.server.Restart(c.Context()))) },
		},
		{
			name: "killed-shard", headline: down,
			cause: func() { c.must(c.server.Kill()) }, cure: func() { c.must(c.server.Restart(c.Context())) },
		},
	}
}

// says returns nil if status has this first line and the exit code that goes with it.
func (s *sidecar) says(headline string) error {
	code := 1
	if headline == "all is well" {
		code = 0
	}
	got := s.run("status")
	if got.code != code || !strings.HasPrefix(got.stdout, headline+"\n") || strings.Count(got.stdout, "\n- ") != code {
		return fmt.Errorf("status at %s: %+v, want %q alone", s.Name, got, headline)
	}
	return nil
}

// shows returns nil if the ring page has this first line, in a box of that class.
func (s *sidecar) shows(class, headline string) error {
	part := s.get("/ring?format=html&part=status")
	if !strings.Contains(part, `<div id="verdict" class="`+class+`"`) || !strings.Contains(part, "<b>"+headline+"</b>") {
		return fmt.Errorf("the page of %s is not %s with %q: %.1500s", s.Name, class, headline, part)
	}
	return nil
}

func (c *cluster) awaitAllSayWell() {
	c.Helper()
	for _, s := range c.sidecars {
		c.eventually(func() error { return s.says("all is well") })
	}
}

func TestStatusAndThePageNameEachFailureUntilItIsCured(t *testing.T) {
	t.Parallel()
	c, all := failures(t)
	c.awaitAllSayWell()
	c.eventually(func() error { return c.first().shows("good", "all is well") })
	markedDown := regexp.MustCompile(`\ns1 +active, down `)
	for _, f := range all {
		func() {
			f.cause()
			defer f.cure() // nothing may stay frozen
			for _, s := range c.sidecars {
				if s != f.frozen {
					c.eventually(func() error { return s.says(f.headline) })
				}
			}
			if f.frozen != nil {
				return // the other sidecar soon follows in its place
			}
			c.eventually(func() error { return c.first().shows("bad", f.headline) })
			if f.name != "killed-shard" {
				return
			}
			for _, command := range []string{"ring", "nodes"} {
				if got := c.first().mustRun(command); !markedDown.MatchString(got) {
					t.Errorf("%s does not show that s1 is down:\n%s", command, got)
				}
			}
		}()
		c.awaitAllSayWell()
	}

	c.first().do("SINTERSTORE", "a", "b", "c")
	c.eventually(func() error {
		got := c.sidecars[1].run("status", "--json")
		if got.code != 0 || !strings.Contains(got.stdout, `"kind":"clients_crossslot"`) {
			return fmt.Errorf("another sidecar does not warn of CROSSSLOT: %+v", got)
		}
		return nil
	})
}

// BenchmarkStatus measures how soon status names each failure, and its slowest answer meanwhile.
func BenchmarkStatus(b *testing.B) {
	const namedWithin, answerWithin = 5 * time.Second, 1600 * time.Millisecond
	c, all := failures(b)
	for _, f := range all {
		c.awaitAllSayWell()
		var slowest time.Duration
		f.cause()
		began := time.Now()
		c.eventually(func() error {
			asked := time.Now()
			defer func() { slowest = max(slowest, time.Since(asked)) }()
			return c.first().says(f.headline)
		})
		took := time.Since(began)
		f.cure()
		b.ReportMetric(took.Seconds(), "s/"+f.name)
		b.Logf("%s: named after %v; the slowest answer took %v", f.name, took, slowest)
		if took > namedWithin || slowest > answerWithin {
			b.Errorf("%s: want it named within %v, and each answer within %v", f.name, namedWithin, answerWithin)
		}
	}
}
