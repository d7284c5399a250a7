package rig

import (
	"sync"
	"testing"
)

// sharedClusters stops the sidecars of a Shared cluster when the tests turn to clusters of their own, and starts them
// again if a test returns. Their probes and polls would otherwise cost more processor time than their tests do.
type sharedClusters struct {
	mu    sync.Mutex
	users map[*Cluster]int
}

// use runs the cluster's first sidecars for a test. Any further ones belong to the test that has added them.
func (s *sharedClusters) use(t testing.TB, c *Cluster) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users == nil {
		s.users = map[*Cluster]int{}
	}
	s.users[c]++
	t.Cleanup(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.users[c]--
	})
	for _, sidecar := range c.Sidecars {
		if !sidecar.Running() {
			Must(t, sidecar.Start(t.Context()))
		}
	}
}

func (s *sharedClusters) stopIdle(t testing.TB) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for c, users := range s.users {
		if users == 0 {
			for _, sidecar := range c.Running() {
				Must(t, sidecar.Stop())
			}
		}
	}
}
