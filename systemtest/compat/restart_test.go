package compat

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Guards P3 where only the present build keeps the cache across a clean restart. The release flushes, and leaves the
// token of the files on the cache server. Those files are then put back, with the catalog, so that the flush is lost.
func TestAColdCopyUndoesWhatTheReleaseHasCached(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, newest, testColdCopy)
}

func testColdCopy(t *testing.T, release, present *build) {
	c := &cluster{catalog: true, format: release.format}
	c.Cluster = rig.StartDemo(t, func(o *localcluster.Options) {
		o.Binary, o.Caches, o.Shards, o.Sidecars, o.Rows = present.binary, 1, 1, 1, loadedUsers
		o.Attached = true
	})
	current, old, server := c.First(), c.Add(), c.Shards[0]
	awaitToken := func() {
		token := query(t, server.DSN(), "select token::text from ringside.incarnation")[0]
		rig.Await(t, "the token is stored", func() bool {
			return rig.ContainsAll(rig.DialRedis(t, c.Caches[0].Addr(), 0).Try("GET", "rs:copy:incarnation:s1"), token)
		})
	}
	awaitUse := func() {
		rig.Await(t, "the cache is in use", func() bool {
			const sql = `select coalesce(phase = 3 and epoch >= ringside.cache_valid_from(), false)::text
				from ringside.view`
			return query(t, server.DSN(), sql)[0] == "true"
		})
	}
	var changed dataset
	for id := 1; id <= loadedUsers; id++ {
		changed = append(changed, newEntry(fmt.Sprintf("HGET user:%d name", id), "changed"))
	}
	cacheRows(t, loadedRows(), current)
	awaitToken()
	stop(t, current)

	dir := query(t, server.AdminDSN(), "show data_directory")[0]
	rig.Must(t, syscall.Kill(server.PID(), syscall.SIGINT))
	<-server.Done()
	rig.Command{}.Run(t, "cp", "-a", dir, dir+".cold").Succeeds()
	rig.Must(t, server.Restart(t.Context()))
	query(t, server.DSN(), "update users set name = 'changed'")
	c.start(t, release, old)
	awaitUse()
	cacheRows(t, changed, old)
	lost := query(t, server.DSN(), "select epoch::text from ringside.view")[0]
	stop(t, old)

	rig.Must(t, server.Kill())
	rig.Must(t, os.RemoveAll(dir))
	rig.Must(t, os.Rename(dir+".cold", dir))
	rig.Must(t, server.Restart(t.Context()))
	c.start(t, present, current)
	awaitUse()
	cacheRows(t, loadedRows(), current)
	if query(t, server.DSN(), "select (epoch > "+lost+")::text from ringside.view")[0] != "true" {
		t.Errorf("the shard's epoch is not beyond %s, under which the release has cached rows", lost)
	}
	c.start(t, release, old)
	loadedRows().check(t, old)
	settle(t, c.Sidecars...)
	cacheRows(t, loadedRows(), old)

	t.Log("both builds run through a restart, and either decides")
	awaitToken()
	query(t, server.DSN(), "update users set name = 'changed'")
	rig.Must(t, server.Restart(t.Context()))
	awaitUse()
	for _, s := range c.Sidecars {
		s.AwaitReply(rig.NilReply, "GET", "user:1000000")
		cacheRows(t, changed, s)
	}
}
