package systemtest

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// replicate gives the last shard a standby, and starts the sidecars anew to read from it.
func replicate(t *testing.T, c *cluster) {
	t.Helper()
	sh := c.Shards[len(c.Shards)-1]
	// Else the primary forgets, when it starts after a crash, what the standby has not fetched yet.
	admin := rig.Connect(t, sh.AdminDSN())
	execute(t, admin, "alter system set wal_keep_size = '256MB'")
	execute(t, admin, "alter system set wal_retrieve_retry_interval = '200ms'")
	execute(t, admin, "select pg_reload_conf()")
	sh.Replica = sh.Standby(t)
	for _, a := range c.Sidecars {
		if err := a.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := a.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// replica is the standby of replicate.
func (s *schedule) replica() *localcluster.Shard {
	sh := s.p.c.Shards[len(s.p.c.Shards)-1]
	return &localcluster.Shard{Name: sh.Name, Server: sh.Replica}
}

func (s *schedule) hurtReplica(rnd *rand.Rand) (string, error) {
	r := s.replica()
	d := between(rnd, 200*time.Millisecond, 2*time.Second)
	switch rnd.IntN(4) {
	case 0:
		if err := r.Pause(); err != nil {
			return "a replica is paused: " + r.Name, err
		}
		s.pause(d)
		return "a replica is paused: " + r.Name, r.Resume()
	case 1:
		if err := r.Kill(); err != nil {
			return "a replica is killed: " + r.Name, err
		}
		s.pause(d)
		return "a replica is killed: " + r.Name, r.Restart(context.Background())
	}
	return s.delayReplica(rnd)
}

// delayReplica lets the standby answer, and replay nothing.
func (s *schedule) delayReplica(rnd *rand.Rand) (string, error) {
	r := s.replica()
	if err := onShard(r, "select pg_wal_replay_pause()"); err != nil {
		return "a replica lags: " + r.Name, err
	}
	s.pause(between(rnd, 200*time.Millisecond, 2*time.Second))
	return "a replica lags: " + r.Name, onShard(r, "select pg_wal_replay_resume()")
}
