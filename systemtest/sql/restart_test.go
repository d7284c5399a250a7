package sql

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// P3 across clean restarts: the cache is kept, and direct writes around the restart show. Files that are put back and
// crashes empty it, as does each doubt. The cases share a cluster.
func TestACleanRestartKeepsTheCache(t *testing.T) {
	t.Parallel()
	started := startRestartCluster(t, plan{sidecars: 2})
	for _, c := range []struct {
		name string
		long bool
		run  func(*restartCluster)
	}{
		{"a restart", false, (*restartCluster).restartBetweenWrites},
		{"a cold copy, again and again, without sidecars", false, func(r *restartCluster) {
			cold := r.copyAtRestart()
			r.wantKept(0)
			for range rig.Size(1, 2) {
				r.changeAll()
				r.eachSidecar((*rig.Sidecar).MustStop)
				r.putBack(cold)
				r.startNewSidecars()
				r.wantFlushed()
			}
		}},
		{"a restart without sidecars", true, func(r *restartCluster) {
			r.eachSidecar((*rig.Sidecar).MustStop)
			r.writeDirectly(1)
			r.restart(0)
			r.writeDirectly(2)
			r.restart(0)
			r.writeDirectly(3)
			r.startNewSidecars()
			r.wantKept(3)
		}},
		{"a crash", true, func(r *restartCluster) {
			rig.Must(r, r.shards[0].Kill())
			r.restart(0)
			r.wantFlushed()
		}},
		{"a cold copy under running sidecars", true, func(r *restartCluster) {
			cold := r.copyAtRestart()
			r.wantKept(0)
			r.changeAll()
			r.putBack(cold)
			r.wantFlushed()
		}},
		{"a newer copy after an older one", true, func(r *restartCluster) {
			older := r.copyAtRestart()
			r.wantKept(0)
			r.changeAll()
			r.stopCleanly(0)
			newer := r.copyDataDirectory()
			r.putBack(older)
			r.wantFlushed()
			r.putBack(newer)
			r.wantFlushed()
		}},
		{"two copies with one token", true, func(r *restartCluster) {
			r.eachSidecar((*rig.Sidecar).MustStop)
			older := r.copyAtRestart()
			r.writeDirectly(1)
			r.restart(0)
			r.startNewSidecars()
			r.wantKept(1)
			r.putBack(older)
			r.wantFlushed()
		}},
		{"a snapshot of a running server", true, func(r *restartCluster) {
			snapshot := r.snapshot()
			r.changeAll()
			r.putBack(snapshot)
			r.wantFlushed()
		}},
		{"pg_resetwal after a crash", true, func(r *restartCluster) {
			snapshot := r.snapshot()
			r.changeAll()
			r.resetWAL(snapshot)
			r.putBack(snapshot)
			r.wantFlushed()
		}},
		{"an evicted token", true, func(r *restartCluster) {
			r.stopCleanly(0)
			r.eachSidecar((*rig.Sidecar).MustStop)
			r.onCaches("DEL", tokenKey+"s1")
			r.restart(0)
			r.startNewSidecars()
			r.wantFlushed()
		}},
		{"a sidecar that dies after its claim", true, func(r *restartCluster) {
			r.eachSidecar((*rig.Sidecar).MustStop)
			r.restart(0)
			r.admin(0, `update ringside.incarnation
				set id = ringside.incarnation_id(), token = default, valid_from = null, claimed_at = default`)
			r.startNewSidecars()
			r.wantFlushed()
		}},
		{"a token that its server brings back", true, func(r *restartCluster) {
			r.stopCleanly(0)
			cold := r.copyDataDirectory()
			r.onCaches("SAVE")
			r.restart(0)
			r.wantKept(0)
			r.changeAll()
			r.stopCleanly(0)
			server := r.tokenServer()
			rig.Must(r, server.Kill())
			rig.Must(r, server.Restart(r.Context()))
			r.putBack(cold)
			r.wantFreshRows()
			r.fill()
		}},
		{"an absent cache server", true, func(r *restartCluster) {
			r.stopCleanly(0)
			cold, server := r.copyDataDirectory(), r.tokenServer()
			rig.Must(r, server.Pause())
			r.restart(0)
			r.awaitIncarnations()
			rig.Must(r, server.Resume())
			r.fill()
			r.changeAll()
			r.putBack(cold)
			r.wantFlushed()
		}},
	} {
		passed := t.Run(c.name, func(t *testing.T) {
			r := started.in(t)
			if c.long {
				rig.Soak(t)
				// A sidecar that has read a log which was undone may flush again when it next becomes the WAL reader.
				r.eachSidecar((*rig.Sidecar).MustStop)
				r.startNewSidecars()
				r.fill()
			}
			c.run(r)
		})
		if !passed {
			return
		}
	}
}

// Shards that restart together all keep their caches, also if the catalog returns last. One that is put back alone is
// flushed.
func TestCleanRestartsOfSeveralShardsKeepTheCache(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := startRestartCluster(t, plan{sidecars: 4, shards: 2})
	r.stopCleanly(0)
	r.stopCleanly(1)
	r.restart(1)
	connect(r, r.direct(1, "postgres")).await("t", `select id = ringside.incarnation_id() from ringside.incarnation`)
	r.restart(0)
	r.wantKept(0)

	r.subject = 1
	cold := r.copyAtRestart()
	r.wantKept(0)
	r.changeAll()
	r.putBack(cold)
	r.wantFreshRows()
}

// Behind a transaction pooler a restart ends none of the sidecars' sessions, so they may cache rows before they see it.
func TestACleanRestartBehindAPoolerFlushes(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := startPooledRestartCluster(t)
	r.restart(0)
	r.wantFlushed()
}

// Without a WAL reader only a flush shows a direct write.
func TestACleanRestartWithoutTheWALReaderFlushes(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := startRestartCluster(t, plan{config: "invalidation: off"})
	r.writeDirectly(1)
	r.restart(0)
	r.wantFlushed()
}

// restartBetweenWrites changes one row and one result just before the stop, and one of each just after the start. The
// sidecars stand still meanwhile, so that none has seen either write.
func (r *restartCluster) restartBetweenWrites() {
	signal := func(sig syscall.Signal) {
		r.eachSidecar(func(s *rig.Sidecar) { rig.Must(r, syscall.Kill(s.PID(), sig)) })
	}
	signal(syscall.SIGSTOP)
	r.admin(0, `select pg_terminate_backend(pid) from pg_stat_replication`) // a fast stop would wait for the reader
	r.writeDirectly(1)
	r.restart(0)
	r.writeDirectly(2)
	signal(syscall.SIGCONT)
	r.wantKept(2)
}

// tokenServer returns the cache server that has the subject's token.
func (r *restartCluster) tokenServer() *realredis.Server {
	r.Helper()
	for i, exists := range r.onCaches("EXISTS", fmt.Sprint(tokenKey, "s", r.subject+1)) {
		if strings.HasSuffix(exists, "1") {
			return r.caches[i]
		}
	}
	r.Fatal("no cache server has the token")
	return nil
}
