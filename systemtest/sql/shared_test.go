package sql

import (
	"sync"
	"testing"

	"ringside/internal/rig"
)

var (
	// oneShard has one sidecar, which follows the shard's write-ahead log.
	oneShard = shared(plan{})
	// twoShards has `invalidation: off`, so only the endpoint's own invalidation keeps its cache fresh.
	twoShards = shared(plan{sidecars: 2, shards: 2, config: "invalidation: off"})
)

// sharing counts the tests that are using each shared cluster.
var sharing = struct {
	sync.Mutex
	users map[*cluster]int
}{users: map[*cluster]int{}}

// shared returns a function that gives each test a handle of the same cluster. Those tests do not call t.Parallel, so
// they have all ended when the tests with clusters of their own begin.
func shared(p plan) func(testing.TB) *cluster {
	get := rig.Shared(func(t testing.TB) *cluster { return startCluster(t, p) })
	return func(t testing.TB) *cluster {
		t.Helper()
		common := get(t)
		sharing.Lock()
		defer sharing.Unlock()
		sharing.users[common]++
		t.Cleanup(func() {
			sharing.Lock()
			defer sharing.Unlock()
			sharing.users[common]--
		})
		c := common.handle(t)
		for _, s := range c.Sidecars {
			if !s.Running() {
				s.MustStart()
			}
		}
		return c
	}
}

// stopIdleSidecars stops the sidecars of the shared clusters that no test is using. Their polls of the servers would
// cost more processor time in the rest of the run than their tests do.
func stopIdleSidecars(t testing.TB) {
	t.Helper()
	sharing.Lock()
	defer sharing.Unlock()
	for c, users := range sharing.users {
		if users == 0 {
			for _, s := range c.Running() {
				rig.Must(t, s.Stop())
			}
		}
	}
}
