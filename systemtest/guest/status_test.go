package guest

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
)

// A failure is something that `ringside status` and the ring page must name in their first line, without any traffic.
type failure struct {
	name        string
	headline    string
	cause, cure func()
}

// failures starts a cluster whose shard is the catalog too, and returns failures that last until their cure.
func failures(t testing.TB) (*cluster, []failure) {
	c := start(t, plan{
		schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2, ownServer: true, viewTTL: "1s",
	})
	c.awaitFollowing()

	cache := rig.DialRedis(t, c.Plan.Caches[0].Addr, 0)
	limitMemory := func(bytes string) {
		cache.Want("OK", "CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", bytes)
	}
	const down = "shard s1 is down"
	return c, []failure{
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
			cause: func() { rig.Must(c.t, c.server.Pause()) }, cure: func() { rig.Must(c.t, c.server.Resume()) },
		},
		{
			name: "smart-shutdown", headline: down, // the server waits for the sidecars' sessions
			cause: func() { rig.Must(c.t, syscall.Kill(c.server.PID(), syscall.SIGTERM)) },
			cure:  func() { rig.Must(c.t, errors.Join(c.server.Kill(), c.server.Restart(c.t.Context()))) },
		},
		{
			name: "killed-shard", headline: down,
			cause: func() { rig.Must(c.t, c.server.Kill()) },
			cure:  func() { rig.Must(c.t, c.server.Restart(c.t.Context())) },
		},
	}
}

// frozenFollower returns the failure of the sidecar that follows the shard now, and the other sidecar. The failure ends
// by itself within seconds, when the other sidecar takes the lease.
func (c *cluster) frozenFollower() (f failure, other *sidecar) {
	c.t.Helper()
	c.AwaitMembers() // status can name only a sidecar that gossip knows
	var follower *sidecar
	rig.Eventually(c.t, func() error {
		if follower, other = c.sidecars[0], c.sidecars[1]; other.hasLease() {
			follower, other = other, follower
		}
		if !follower.hasLease() || other.hasLease() {
			return errors.New("not exactly one sidecar follows the shard")
		}
		return other.following()
	})
	return failure{
		name:     "frozen-follower",
		headline: "sidecar " + follower.Name + " does not answer, so invalidation is degraded on shard s1",
		cause:    func() { rig.Must(c.t, follower.Signal(syscall.SIGSTOP)) },
		cure:     func() { rig.Must(c.t, follower.Signal(syscall.SIGCONT)) },
	}, other
}

// hasLease reports whether the sidecar follows the changes of the only shard.
func (s *sidecar) hasLease() bool {
	s.c.t.Helper()
	type shard struct{ State string }
	return slices.Equal(rig.Decode[struct{ Shards []shard }](s.c.t, s.Page("/invalidation")).Shards, []shard{{"active"}})
}

// says returns nil if status has this first line and the exit code that goes with it.
func (s *sidecar) says(headline string) error {
	code := 1
	if headline == "all is well" {
		code = 0
	}
	got := s.Run("status")
	if got.Code != code || !strings.HasPrefix(got.Stdout, headline+"\n") || strings.Count(got.Stdout, "\n- ") != code {
		return fmt.Errorf("status at %s: %+v, want %q alone", s.Name, got, headline)
	}
	return nil
}

func (s *sidecar) awaitHeadline(headline string) {
	s.c.t.Helper()
	s.awaitStatusPage(headline)
	rig.Eventually(s.c.t, func() error { return s.says(headline) })
}

// shows returns nil if the ring page has this first line, in a box of that class.
func (s *sidecar) shows(class, headline string) error {
	part := s.Page("/ring?format=html&part=status")
	if !strings.Contains(part, `<div id="verdict" class="`+class+`"`) || !strings.Contains(part, "<b>"+headline+"</b>") {
		return fmt.Errorf("the page of %s is not %s with %q: %.1500s", s.Name, class, headline, part)
	}
	return nil
}

func (c *cluster) awaitAllSayWell() {
	c.t.Helper()
	for _, s := range c.sidecars {
		s.awaitHeadline("all is well")
	}
}

func TestStatusAndThePageNameEachFailureUntilItIsCured(t *testing.T) {
	t.Parallel()
	c, all := failures(t)
	c.awaitAllSayWell()
	rig.Eventually(t, func() error { return c.first().shows("good", "all is well") })
	frozen, other := c.frozenFollower()
	frozen.cause()
	release := c.databases[0].hold("select from ringside.watcher for update") // the other cannot take the lease yet
	other.awaitHeadline(frozen.headline)
	release()
	frozen.cure()
	c.awaitAllSayWell()

	markedDown := regexp.MustCompile(`\ns1 +active, down `)
	for _, f := range rig.Size(all[len(all)-1:], all) {
		func() {
			f.cause()
			defer f.cure() // nothing may stay frozen
			for _, s := range c.sidecars {
				s.awaitHeadline(f.headline)
			}
			rig.Eventually(t, func() error { return c.first().shows("bad", f.headline) })
			if f.name != "killed-shard" {
				return
			}
			for _, command := range []string{"ring", "nodes"} {
				if got := c.first().MustRun(command); !markedDown.MatchString(got) {
					t.Errorf("%s does not show that s1 is down:\n%s", command, got)
				}
			}
		}()
		c.awaitAllSayWell()
	}

	c.first().Try("SINTERSTORE", "a", "b", "c")
	rig.Eventually(t, func() error {
		got := c.sidecars[1].Run("status", "--json")
		if got.Code != 0 || !strings.Contains(got.Stdout, `"kind":"clients_crossslot"`) {
			return fmt.Errorf("another sidecar does not warn of CROSSSLOT: %+v", got)
		}
		return nil
	})
}

// BenchmarkStatus measures how soon status names each failure, and its slowest answer meanwhile.
func BenchmarkStatus(b *testing.B) {
	const namedWithin, answerWithin = 5 * time.Second, 1600 * time.Millisecond
	c, all := failures(b)
	frozen, other := c.frozenFollower()
	for _, f := range slices.Insert(all, 0, frozen) {
		c.awaitAllSayWell()
		var slowest time.Duration
		f.cause()
		began := time.Now()
		rig.Eventually(c.t, func() error {
			asked := time.Now()
			defer func() { slowest = max(slowest, time.Since(asked)) }()
			return other.says(f.headline)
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
