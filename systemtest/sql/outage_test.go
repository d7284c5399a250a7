package sql

import (
	"errors"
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

// writeThroughOutage renames all users by both ports, from the moment at which cache servers have failed.
func (c *outageCluster) writeThroughOutage(name string) {
	c.Helper()
	began := time.Now()
	var sets errgroup.Group
	sets.Go(func() error { // a row of its own, so that it waits for no batch's lock
		for range 4 {
			if err := differ("SET user:0", c.first().try("SET", "user:0", name), "OK"); err != nil {
				return err
			}
		}
		return nil
	})
	c.update(name)
	must(c, sets.Wait())
	c.Logf("%d rows were written within %v of the failure", outageRows, time.Since(began))
}

func TestOutageOfTheOnlyCacheServer(t *testing.T) {
	t.Parallel()
	c := startForOutage(t, 1)
	s, only := c.first(), c.local.Caches[0]
	must(t, differ("SET", s.try("SET", "session", "kept"), "OK"))
	c.onCache(only.Port(), "SAVE")

	must(t, only.Kill())
	c.writeThroughOutage("v1")
	c.awaitStatus(1, statusUncached)
	c.wantNames("v1")
	c.wantNoWaits(func() { must(t, c.set("v2", 1)) })
	for _, command := range [][]any{{"GET", "session"}, {"PUBLISH", "news", "x"}, {"SUBSCRIBE", "news"}} {
		if reply := s.try(command...); !strings.HasPrefix(reply, "-CACHEDOWN") {
			t.Errorf("%v without a server: %s", command, reply)
		}
	}

	must(t, s.Stop())
	must(t, s.Start(t.Context()))
	c.app = connect(t, c.endpoint())
	c.wantNames("v2")
	c.wantNoWaits(func() { c.update("v3") })

	must(t, only.Restart(t.Context()))
	if !strings.Contains(c.onCache(only.Port(), "KEYS", "*"), "user:") {
		t.Fatal("the server has returned without its old copies")
	}
	c.awaitCached(only.Port(), "v3")
	s.wantGet("session", "kept")
}

func TestOutageOfAFrozenCacheServer(t *testing.T) {
	t.Parallel()
	c := startForOutage(t, 1)
	only := c.local.Caches[0]
	must(t, only.Pause())
	c.writeThroughOutage("v1")
	c.awaitStatus(1, statusUncached)
	c.wantNoWaits(func() { must(t, c.set("v2", outageStep)) })
	must(t, only.Resume())
	c.awaitCached(only.Port(), "v2")
}

// setPlainKeys writes keys for all cache servers. The result checks that they are still there.
func (c *outageCluster) setPlainKeys() (wantKept func()) {
	const keys = 50
	for i := range keys {
		must(c, differ("SET", c.first().try("SET", fmt.Sprint("session:", i), "kept"), "OK"))
	}
	return func() {
		for i := range keys {
			c.first().wantGet(fmt.Sprint("session:", i), "kept")
		}
	}
}

// The servers are disposable, and stay silent for longer than it takes to count as dead.
func TestOutageOfAllCacheServersAndThenOfMost(t *testing.T) {
	t.Parallel()
	c := startForOutage(t, 3)
	wantKept := c.setPlainKeys()
	for _, server := range c.local.Caches {
		must(t, server.Pause())
	}
	c.writeThroughOutage("v1")
	c.awaitStatus(3, statusUncached)
	c.wantNoWaits(func() { c.update("v2") })

	must(t, c.local.Caches[0].Resume())
	c.awaitCached(c.local.Caches[0].Port(), "v2")
	c.awaitStatus(2, "Other servers cache its rows")
	c.wantNoWaits(func() { must(t, c.set("v3", outageStep)) })

	must(t, c.local.Caches[1].Resume())
	must(t, c.local.Caches[2].Resume())
	c.awaitCached(c.local.Caches[2].Port(), "v3")
	wantKept()
}

func TestOutageIsEndedByAFreshCacheServer(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"returns", "is given up"} {
		t.Run("the old one "+end, func(t *testing.T) {
			t.Parallel()
			c := startForOutage(t, 1)
			s, old, fresh := c.first(), c.local.Caches[0], rig.Redis(t)
			wantKept := c.setPlainKeys()
			c.onCache(old.Port(), "SAVE")
			must(t, old.Kill())
			c.writeThroughOutage("v1")
			c.awaitStatus(1, statusUncached)

			s.mustRun("cache", "add", "c2", fresh.Addr())
			c.awaitCached(fresh.Port(), "v1")
			for i := range 20 {
				if reply := s.try("GET", fmt.Sprint("session:", i)); !strings.HasPrefix(reply, "-CACHEDOWN") {
					t.Fatalf("a plain key of the absent server: %s", reply)
				}
			}

			if end == "returns" {
				must(t, old.Restart(t.Context()))
				c.awaitCached(old.Port(), "v1")
			} else {
				s.mustRun("cache", "remove", "c1", "--lose-keys")
				s.wantGet("session:1", nilReply)
				wantKept = c.setPlainKeys()
			}
			eventually(t, func() error {
				if !strings.Contains(c.onCache(fresh.Port(), "KEYS", "*"), "session:") {
					return errors.New("the fresh server has no plain key")
				}
				return nil
			})
			wantKept()
		})
	}
}

// The catalog is locked, so the server stays in the ring, and every write waits for the outbox. If the writers kept
// their sessions meanwhile, no more of them could be between commit and acknowledgement than the shard has sessions.
func TestOutageHoldsNoSessionWhileAWriteWaits(t *testing.T) {
	t.Parallel()
	const writers, sessions = 160, 64 // the default of max_connections
	c := startForOutage(t, 1)
	connect(t, c.direct(0, "ringside")).exec("begin; select from ringside.catalog for update")
	var apps []*client
	for range writers {
		apps = append(apps, connect(t, c.endpoint()))
	}
	must(t, c.local.Caches[0].Kill())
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
	eventually(t, func() error {
		var committed int64
		must(t, c.shard.QueryRow(t.Context(), "select count(*) from ringside.outbox").Scan(&committed))
		waiting = max(waiting, committed-answered.Load())
		return differ("answers", fmt.Sprint(answered.Load()), fmt.Sprint(writers))
	})
	must(t, all.Wait())
	if waiting <= sessions {
		t.Errorf("at most %d writes have waited at a time, on a shard with %d sessions", waiting, sessions)
	}
}
