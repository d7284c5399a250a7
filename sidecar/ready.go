package sidecar

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"ringside/internal/wait"
)

// setUpPoll is how often a sidecar that is not ready yet looks at the cause.
const setUpPoll = 100 * time.Millisecond

// startError says why a sidecar is not ready yet, or returns nil if it knows of no cause.
func (s *Sidecar) startError() error { return cmp.Or(s.homeSetUpError(), s.starter.Obstacle()) }

// homeSetUpError returns the fault of the home shard's database or role for which the SQL port can run no statement,
// or nil. A shard that is down is no such fault: a sidecar must start during an outage.
func (s *Sidecar) homeSetUpError() error {
	t := s.topology.Current()
	if s.postgres == nil || t == nil {
		return nil
	}
	for _, p := range s.fleet.Pools() {
		if p.Name != t.Home() || p.SetupError == "" || !p.DownSince.IsZero() {
			continue
		}
		// A shard whose upgrade has failed is served with its older schema.
		view, _ := s.fleet.Confirmation(p.Name).View()
		if view.Epoch == 0 || p.LastError != "" {
			return fmt.Errorf("the SQL port needs the home shard, whose set-up fails: %s", p.SetupError)
		}
	}
	return nil
}

// awaitStart returns nil once startError does, or else the error of ctx. The ports are open meanwhile, so that clients
// get the cause. The reconcilers repeat the set-up of the home shard, and look for the ring.
func (s *Sidecar) awaitStart(ctx context.Context) error {
	if err := s.homeSetUpError(); err != nil {
		s.log.Error("not ready: `ringside doctor` says what the shard lacks", "error", err)
	}
	if err := s.starter.Obstacle(); err != nil {
		s.log.Warn("not ready until this sidecar has the cluster's ring", "error", err)
	}
	for s.startError() != nil {
		if err := wait.Sleep(ctx, setUpPoll); err != nil {
			return err
		}
	}
	return nil
}
