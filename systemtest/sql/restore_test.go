package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// P3 holds through every kind of restore, although nothing follows the WAL. The cases share a cluster.
func TestNoCachedRowOutlivesARestore(t *testing.T) {
	t.Parallel()
	const plainKeys = 30
	spare := rig.Redis(t)
	started := startRestoreCluster(t,
		plan{config: "invalidation: off", settings: map[string]string{"wal_level": "replica"}})
	flush := func(r *restoreCluster) { r.First().MustRun("flush", "account") }
	for i, c := range []struct {
		name    string
		backUp  func(r *restoreCluster) (restore func())
		later   func(r *restoreCluster) // between the backup and the last change of the rows
		running bool                    // the sidecar is not stopped
		then    func(r *restoreCluster) // checks more
	}{
		{name: "files of one shard", backUp: func(r *restoreCluster) func() { return r.copyFiles(1) }},
		{name: "failover to a lagging standby", running: true, later: flush, backUp: func(r *restoreCluster) func() {
			pair := r.standbyOf(1, realpg.Asynchronous)
			pair.Stall()
			return pair.Failover
		}},
		{name: "dump into the same database", backUp: func(r *restoreCluster) func() { return r.dump(1, "app") }},
		{name: "dump into a new database", backUp: func(r *restoreCluster) func() {
			return r.dump(1, "postgres", "--create")
		}},
		{name: "catalog only", later: flush, backUp: func(r *restoreCluster) func() {
			return r.dump(0, "app", "--table=ringside.catalog")
		}},
		{
			name: "files of all from before a move", running: true,
			backUp: func(r *restoreCluster) func() { return r.copyFiles(0, 1) },
			later: func(r *restoreCluster) {
				r.First().MustRun("move", "start", "--vnodes", "0-16383", "--to", "s2", "--wait")
			},
		},
		{
			name:   "files of all from before a ring change",
			backUp: func(r *restoreCluster) func() { return r.copyFiles(0, 1) },
			later: func(r *restoreCluster) {
				for i := range plainKeys {
					r.First().Want("OK", "SET", fmt.Sprint("plain:", i), i)
				}
				r.First().MustRun("cache", "add", "c3", spare.Addr(), "--wait")
			},
			then: func(r *restoreCluster) {
				if status := r.First().Page("/status"); !strings.Contains(status, "ring_lost") {
					r.Fatalf("the status is %s", status)
				}
				r.First().MustRun("cache", "adopt")
				r.First().MustRun("cache", "add", "c3", spare.Addr(), "--adopt", "--wait")
				r.First().MustRun("cache", "adopt")
				for i := range plainKeys {
					r.First().Want(fmt.Sprint(i), "GET", fmt.Sprint("plain:", i))
				}
			},
		},
	} {
		passed := t.Run(c.name, func(t *testing.T) {
			if i > 0 {
				rig.Soak(t)
			}
			r := started.in(t)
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
				r.awaitAllShardsServed()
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
			r.First().MustRun("move", "verify")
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
	rig.Soak(t)
	t.Parallel()
	r := startRestoreCluster(t, plan{config: "invalidation: off"})
	key := fmt.Sprint("account:", r.keysOn(1, 1, 1)[0])
	restore := r.copyFiles(1)
	r.write(`update accounts set balance = 1`)
	r.wantFreshUntilCached()
	r.stopSidecars()
	restore()
	rig.Must(t, r.shards[0].Kill())
	r.startSidecars()
	rig.Eventually(t, func() error {
		r.First().Want("0", "GET", key)
		if status := r.First().Page("/status"); !strings.Contains(status, "shard_uncached") {
			return fmt.Errorf("the status is %s", status)
		}
		return nil
	})
	r.First().Want("OK", "SET", key, "2")
	r.First().Want("2", "GET", key)
	rig.Must(t, r.shards[0].Restart(t.Context()))
	r.awaitShardServed(0)
	r.wantFreshUntilCached()
}

// copyFiles takes a snapshot of the shards' data directories. Restoring it begins no new timeline.
func (r *restoreCluster) copyFiles(shards ...int) (restore func()) {
	r.Helper()
	dirs := map[int]string{}
	for _, shard := range shards {
		dir := r.admin(shard, `show data_directory`) // a failover changes it
		dirs[shard] = dir
		rig.Command{}.Run(r, r.postgresTool("pg_basebackup"), "--dbname", r.shards[shard].AdminDSN(),
			"--pgdata", dir+".copy",
			"--checkpoint=fast", "--no-sync").Succeeds()
		r.giveToServer(dir + ".copy")
	}
	return func() {
		for shard, dir := range dirs {
			rig.Must(r, r.shards[shard].Kill())
			rig.Must(r, os.RemoveAll(dir))
			rig.Must(r, os.Rename(dir+".copy", dir))
		}
		for shard := range dirs {
			rig.Must(r, r.shards[shard].Restart(r.Context()))
		}
	}
}

// giveToServer makes the servers' user own a directory.
func (r *restoreCluster) giveToServer(dir string) {
	r.Helper()
	if os.Geteuid() == 0 {
		rig.Command{}.Run(r, "chown", "-R", "postgres:", dir).Succeeds()
	}
}

// dump runs pg_dump --clean on a shard. The restore connects to the given database.
func (r *restoreCluster) dump(shard int, database string, flags ...string) (restore func()) {
	r.Helper()
	file := filepath.Join(r.TempDir(), "dump.sql")
	command := []string{r.postgresTool("pg_dump"), "--dbname", r.direct(shard, "postgres"), "--clean", "--file", file}
	rig.Command{}.Run(r, append(command, flags...)...).Succeeds()
	return func() {
		target := dsn(fmt.Sprint("127.0.0.1:", r.shards[shard].Port()), "postgres", database)
		rig.Command{}.Run(r, r.postgresTool("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file, target).Succeeds()
	}
}
