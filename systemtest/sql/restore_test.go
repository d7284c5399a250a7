package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/realpg"
	"ringside/internal/realredis"
)

// P3 holds through every kind of restore, although nothing follows the WAL. The cases share a cluster.
func TestNoCachedRowOutlivesARestore(t *testing.T) {
	t.Parallel()
	const plainKeys = 30
	spare, err := realredis.Start(t.Context(), realredis.Options{})
	must(t, err)
	t.Cleanup(func() { must(t, spare.Stop()) })
	rig := startRestoreRig(t, plan{config: "invalidation: off", settings: map[string]string{"wal_level": "replica"}})
	flush := func(r *restoreRig) { r.first().mustRun("flush", "account") }
	for _, c := range []struct {
		name    string
		backUp  func(r *restoreRig) (restore func())
		later   func(r *restoreRig) // between the backup and the last change of the rows
		running bool                // the sidecar is not stopped
		then    func(r *restoreRig) // checks more
	}{
		{name: "files of one shard", backUp: func(r *restoreRig) func() { return r.copyFiles(1) }},
		{name: "failover to a lagging standby", running: true, later: flush, backUp: func(r *restoreRig) func() {
			pair := r.standbyOf(1, realpg.Asynchronous)
			pair.Stall()
			return pair.Failover
		}},
		{name: "dump into the same database", backUp: func(r *restoreRig) func() { return r.dump(1, "app") }},
		{name: "dump into a new database", backUp: func(r *restoreRig) func() { return r.dump(1, "postgres", "--create") }},
		{name: "catalog only", later: flush, backUp: func(r *restoreRig) func() {
			return r.dump(0, "app", "--table=ringside.catalog")
		}},
		{
			name: "files of all from before a move", running: true,
			backUp: func(r *restoreRig) func() { return r.copyFiles(0, 1) },
			later:  func(r *restoreRig) { r.first().mustRun("move", "start", "--vnodes", "0-16383", "--to", "s2", "--wait") },
		},
		{
			name:   "files of all from before a ring change",
			backUp: func(r *restoreRig) func() { return r.copyFiles(0, 1) },
			later: func(r *restoreRig) {
				for i := range plainKeys {
					must(r, differ("SET", r.first().try("SET", fmt.Sprint("plain:", i), i), "OK"))
				}
				r.first().mustRun("cache", "add", "c3", spare.Addr(), "--wait")
			},
			then: func(r *restoreRig) {
				if status := r.first().page("/status"); !strings.Contains(status, "ring_lost") {
					r.Fatalf("the status is %s", status)
				}
				r.first().mustRun("cache", "adopt")
				r.first().mustRun("cache", "add", "c3", spare.Addr(), "--adopt", "--wait")
				r.first().mustRun("cache", "adopt")
				for i := range plainKeys {
					r.first().wantGet(fmt.Sprint("plain:", i), fmt.Sprint(i))
				}
			},
		},
	} {
		passed := t.Run(c.name, func(t *testing.T) {
			r := rig.in(t)
			restore := c.backUp(r)
			r.wantGets(r.rows())
			if c.later != nil {
				c.later(r)
			}
			r.write(`update accounts set balance = balance + 1; update notes set body = body || 'x'`)
			r.wantFreshUntilCached()
			used := r.highestFlush()
			if c.running {
				restore()
				r.awaitShardServed(0)
				r.awaitShardServed(1)
			} else {
				r.stopSidecars()
				r.removeSidecarData()
				restore()
				r.startSidecars()
			}
			r.wantFreshUntilCached()
			r.awaitViews()
			r.wantFreshUntilCached()
			if now := r.highestFlush(); now <= used {
				t.Errorf("entries have flush generation %d, and had %d before the restore", now, used)
			}
			r.first().mustRun("move", "verify")
			if c.then != nil {
				c.then(r)
			}
		})
		if !passed {
			return
		}
	}
}

// P3 and P11: while the flush cannot be committed, a restored shard is served without the cache, and status says so.
func TestARestoredShardIsUncachedWithoutTheCatalog(t *testing.T) {
	t.Parallel()
	r := startRestoreRig(t, plan{config: "invalidation: off"})
	key := fmt.Sprint("account:", r.keysOn(1, 1, 1)[0])
	restore := r.copyFiles(1)
	r.write(`update accounts set balance = 1`)
	r.wantFreshUntilCached()
	r.stopSidecars()
	restore()
	must(t, r.shards[0].Kill())
	r.startSidecars()
	eventually(t, func() error {
		r.first().wantGet(key, "0")
		if status := r.first().page("/status"); !strings.Contains(status, "shard_uncached") {
			return fmt.Errorf("the status is %s", status)
		}
		return nil
	})
	must(t, differ("SET", r.first().try("SET", key, "2"), "OK"))
	r.first().wantGet(key, "2")
	must(t, r.shards[0].Restart(t.Context()))
	r.wantFreshUntilCached()
}

// copyFiles takes a snapshot of the shards' data directories. Restoring it begins no new timeline.
func (r *restoreRig) copyFiles(shards ...int) (restore func()) {
	r.Helper()
	dirs := map[int]string{}
	for _, shard := range shards {
		dir := r.admin(shard, `show data_directory`) // a failover changes it
		dirs[shard] = dir
		tool{}.run(r, r.postgresTool("pg_basebackup"), "--dbname", r.shards[shard].AdminDSN(), "--pgdata", dir+".copy",
			"--checkpoint=fast", "--no-sync").succeeded(r)
		r.giveToServer(dir + ".copy")
	}
	return func() {
		for shard, dir := range dirs {
			must(r, r.shards[shard].Kill())
			must(r, os.RemoveAll(dir))
			must(r, os.Rename(dir+".copy", dir))
		}
		for shard := range dirs {
			must(r, r.shards[shard].Restart(r.Context()))
		}
	}
}

// giveToServer makes the servers' user own a directory.
func (r *restoreRig) giveToServer(dir string) {
	r.Helper()
	if os.Geteuid() == 0 {
		tool{}.run(r, "chown", "-R", "postgres:", dir).succeeded(r)
	}
}

// dump runs pg_dump --clean on a shard. The restore connects to the given database.
func (r *restoreRig) dump(shard int, database string, flags ...string) (restore func()) {
	r.Helper()
	file := filepath.Join(r.TempDir(), "dump.sql")
	command := []string{r.postgresTool("pg_dump"), "--dbname", r.direct(shard, "postgres"), "--clean", "--file", file}
	tool{}.run(r, append(command, flags...)...).succeeded(r)
	return func() {
		target := dsn(fmt.Sprint("127.0.0.1:", r.shards[shard].Port()), "postgres", database)
		tool{}.run(r, r.postgresTool("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file, target).succeeded(r)
	}
}
