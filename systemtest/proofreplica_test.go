package systemtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// replicate gives the last shard a standby, and starts the sidecars anew to read from it.
func replicate(t *testing.T, c *cluster) {
	t.Helper()
	replicateShards(t, c, c.Shards[len(c.Shards)-1:])
}

// replicateShards is replicate for the given shards.
func replicateShards(t *testing.T, c *cluster, shards []*localcluster.Shard) {
	t.Helper()
	for _, sh := range shards {
		// Else the primary forgets, when it starts after a crash, what the standby has not fetched yet.
		admin := rig.Connect(t, sh.AdminDSN())
		execute(t, admin, "alter system set wal_keep_size = '256MB'")
		execute(t, admin, "alter system set wal_retrieve_retry_interval = '200ms'")
		execute(t, admin, "select pg_reload_conf()")
		sh.Replica = sh.Standby(t)
	}
	for _, a := range c.Sidecars {
		if err := a.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := a.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// A standbyFault is one failure of the standby of a shard. Its methods bring it about, and end it after a time.
type standbyFault struct {
	*schedule
	primary, standby *localcluster.Shard
	lasts            time.Duration
}

func (s *schedule) faultOfStandby(primary *localcluster.Shard, lasts time.Duration) standbyFault {
	return standbyFault{s, primary, &localcluster.Shard{Name: primary.Name, Server: primary.Replica}, lasts}
}

// faultOfReplica returns a fault of the standby of replicate.
func (s *schedule) faultOfReplica(rnd *rand.Rand) standbyFault {
	return s.faultOfStandby(s.p.c.Shards[len(s.p.c.Shards)-1], between(rnd, 200*time.Millisecond, 2*second))
}

func (s *schedule) hurtReplica(rnd *rand.Rand) (string, error) {
	f := s.faultOfReplica(rnd)
	switch rnd.IntN(4) {
	case 0:
		return "a replica is paused: " + f.standby.Name, f.stopProcesses()
	case 1:
		return "a replica is killed: " + f.standby.Name, f.kill()
	}
	return s.delayReplica(rnd)
}

func (s *schedule) delayReplica(rnd *rand.Rand) (string, error) {
	f := s.faultOfReplica(rnd)
	return "a replica lags: " + f.standby.Name, f.pauseReplay()
}

// control runs a statement on the standby. A conflict with recovery may cancel it before or after its effect, so it is
// then sent again, and must be idempotent.
func (f standbyFault) control(sql string) error {
	const conflictWithRecovery = "40001"
	for {
		err := onShard(f.standby, sql)
		if pg, answered := errors.AsType[*pgconn.PgError](err); !answered || pg.Code != conflictWithRecovery {
			return err
		}
	}
}

// stopProcesses sends SIGSTOP, which leaves the standby's connections open.
func (f standbyFault) stopProcesses() error {
	if err := f.standby.Pause(); err != nil {
		return err
	}
	f.pause(f.lasts)
	return f.standby.Resume()
}

// kill crashes the standby. It then opens at an earlier position than it had replayed.
func (f standbyFault) kill() error {
	if err := f.standby.Kill(); err != nil {
		return err
	}
	f.pause(f.lasts)
	return f.standby.Restart(context.Background())
}

// restart shuts the standby down cleanly, which sends its sessions an error first.
func (f standbyFault) restart() error { return f.standby.Restart(context.Background()) }

// pauseReplay lets the standby answer, and replay nothing.
func (f standbyFault) pauseReplay() error {
	return f.withoutReplay(func() error {
		f.pause(f.lasts)
		return nil
	})
}

func (f standbyFault) withoutReplay(meanwhile func() error) error {
	if err := f.control("select pg_wal_replay_pause()"); err != nil {
		return err
	}
	err := meanwhile()
	return errors.Join(err, f.control("select pg_wal_replay_resume()"))
}

// lag has the standby replay each commit late: first by less than a sidecar waits for it, and then by more.
func (f standbyFault) lag() error {
	for _, delay := range []string{"10ms", "200ms"} {
		if err := f.delayCommits(delay); err != nil {
			return err
		}
		f.pause(f.lasts / 2)
	}
	return f.delayCommits("0")
}

func (f standbyFault) delayCommits(delay string) error {
	if err := f.control("alter system set recovery_min_apply_delay = '" + delay + "'"); err != nil {
		return err
	}
	return f.control("select pg_reload_conf()")
}

// promote makes the standby a primary beside the shard's own, so that it answers with data that gets ever older. It
// then builds a new standby at the same address.
func (f standbyFault) promote() error {
	if err := f.control("select pg_promote() where pg_is_in_recovery()"); err != nil {
		return err
	}
	f.pause(f.lasts)
	return f.standby.Rebuild(context.Background(), f.primary.Server)
}
