package sql

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
)

// These tests guard P3 and P9 while cache servers are away: rows are written and read, no copy from before is
// served afterwards, and plain keys stay.

const statusUncached = "Rows are read and written without a cache"

// connectionClosed is what a client gets whose plain keys are all on a server that is away.
const connectionClosed = "-NOREPLY EOF"

// writeThroughOutage renames all users by both ports, from the moment at which cache servers have failed.
func (c *outageCluster) writeThroughOutage(name string) {
	c.Helper()
	began := time.Now()
	var sets errgroup.Group
	sets.Go(func() error { // a row of its own, so that it waits for no batch's lock
		for range 4 {
			if err := differ("SET user:0", c.First().Try("SET", "user:0", name), "OK"); err != nil {
				return err
			}
		}
		return nil
	})
	c.update(name)
	rig.Must(c, sets.Wait())
	c.Logf("%d rows were written within %v of the failure", outageRows, time.Since(began))
}

func TestOutageOfTheOnlyCacheServer(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startForOutage(t, 1)
	s, only := c.First(), c.caches[0]
	s.Want("OK", "SET", "session", "kept")
	rig.DialRedis(t, only.Addr(), 0).Want("OK", "SAVE")

	rig.Must(t, only.Kill())
	c.writeThroughOutage("v1")
	c.awaitStatus(1, statusUncached)
	c.wantNames("v1")
	c.wantNoWaits(func() { rig.Must(t, c.set("v2", 1)) })
	for _, command := range [][]any{{"GET", "session"}, {"PUBLISH", "news", "x"}, {"SUBSCRIBE", "news"}} {
		if reply := s.Try(command...); reply != connectionClosed {
			t.Errorf("%v without a server: %s", command, reply)
		}
	}

	s.MustStop()
	s.MustStart()
	c.app = connect(t, c.endpoint())
	c.wantNames("v2")
	c.wantNoWaits(func() { c.update("v3") })

	rig.Must(t, only.Restart(t.Context()))
	if !strings.Contains(rig.DialRedis(t, only.Addr(), 0).Try("KEYS", "*"), "user:") {
		t.Fatal("the server has returned without its old copies")
	}
	c.awaitCached(only.Addr(), "v3")
	s.Want("kept", "GET", "session")
}

func TestOutageOfAFrozenCacheServer(t *testing.T) {
	t.Parallel()
	c := startForOutage(t, 1)
	only := c.caches[0]
	rig.Must(t, only.Pause())
	c.writeThroughOutage("v1")
	c.awaitStatus(1, statusUncached)
	c.wantNoWaits(func() { rig.Must(t, c.set("v2", outageStep)) })
	rig.Must(t, only.Resume())
	c.awaitCached(only.Addr(), "v2")
}

// setPlainKeys writes keys for all cache servers. The result checks that they are still there.
func (c *outageCluster) setPlainKeys() (wantKept func()) {
	const keys = 50
	for i := range keys {
		c.First().Want("OK", "SET", fmt.Sprint("session:", i), "kept")
	}
	return func() {
		for i := range keys {
			c.First().Want("kept", "GET", fmt.Sprint("session:", i))
		}
	}
}

// The servers are disposable, and stay silent for longer than it takes to count as dead.
func TestOutageOfAllCacheServersAndThenOfMost(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startForOutage(t, 3)
	wantKept := c.setPlainKeys()
	for _, server := range c.caches {
		rig.Must(t, server.Pause())
	}
	c.writeThroughOutage("v1")
	c.awaitStatus(3, statusUncached)
	c.wantNoWaits(func() { c.update("v2") })

	rig.Must(t, c.caches[0].Resume())
	c.awaitCached(c.caches[0].Addr(), "v2")
	c.awaitStatus(2, "Other servers cache its rows")
	c.wantNoWaits(func() { rig.Must(t, c.set("v3", outageStep)) })

	rig.Must(t, c.caches[1].Resume())
	rig.Must(t, c.caches[2].Resume())
	c.awaitCached(c.caches[2].Addr(), "v3")
	wantKept()
}

func TestOutageIsEndedByAFreshCacheServer(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, end := range []string{"returns", "is given up"} {
		t.Run("the old one "+end, func(t *testing.T) {
			t.Parallel()
			c := startForOutage(t, 1)
			s, old, fresh := c.First(), c.caches[0], rig.Redis(t)
			wantKept := c.setPlainKeys()
			rig.DialRedis(t, old.Addr(), 0).Want("OK", "SAVE")
			rig.Must(t, old.Kill())
			c.writeThroughOutage("v1")
			c.awaitStatus(1, statusUncached)

			s.MustRun("cache", "add", "c2", fresh.Addr())
			c.awaitCached(fresh.Addr(), "v1")
			for i := range 20 {
				reply := s.Try("GET", fmt.Sprint("session:", i))
				if reply != connectionClosed && !strings.HasPrefix(reply, "-CACHEDOWN") {
					t.Fatalf("a plain key of the absent server: %s", reply)
				}
			}

			if end == "returns" {
				rig.Must(t, old.Restart(t.Context()))
				c.awaitCached(old.Addr(), "v1")
			} else {
				s.MustRun("cache", "remove", "c1", "--lose-keys")
				for i := range 50 { // the command has only begun the change that ends the outage
					s.AwaitReply(rig.NilReply, "GET", fmt.Sprint("session:", i))
				}
				wantKept = c.setPlainKeys()
			}
			server := rig.DialRedis(t, fresh.Addr(), 0)
			rig.Await(t, "a plain key on the fresh server", func() bool {
				return strings.Contains(server.Try("KEYS", "*"), "session:")
			})
			wantKept()
		})
	}
}

// The catalog is locked, so the server stays in the ring, and every write waits for the outbox. If the writers kept
// their sessions meanwhile, no more of them could be between commit and acknowledgement than the shard has sessions.
func TestOutageHoldsNoSessionWhileAWriteWaits(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const writers = 160
	c := startForOutage(t, 1)
	connect(t, c.direct(0, "ringside")).exec("begin; select from ringside.catalog for update")
	var apps []*client
	for range writers {
		apps = append(apps, connect(t, c.endpoint()))
	}
	rig.Must(t, c.caches[0].Kill())
	var all errgroup.Group
	var answered atomic.Int64
	for i, app := range apps {
		all.Go(func() error {
			defer answered.Add(1)
			_, err := app.try("update users set name = 'v1' where id = $1", i+1)
			return err
		})
	}
	var waiting int64
	rig.Eventually(t, func() error {
		var committed int64
		rig.Must(t, c.shard.QueryRow(t.Context(), "select count(*) from ringside.outbox").Scan(&committed))
		waiting = max(waiting, committed-answered.Load())
		return differ("answers", fmt.Sprint(answered.Load()), fmt.Sprint(writers))
	})
	rig.Must(t, all.Wait())
	if waiting <= outageSessions {
		t.Errorf("at most %d writes have waited at a time, on a shard with %d sessions", waiting, outageSessions)
	}
}
