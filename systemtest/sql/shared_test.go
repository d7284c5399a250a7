package sql

import (
	"testing"

	"ringside/internal/rig"
)

var (
	// oneShard has one sidecar, which follows the shard's write-ahead log.
	oneShard = shared(plan{})
	// twoShards has `invalidation: off`, so only the endpoint's own invalidation keeps its cache fresh.
	twoShards = shared(plan{sidecars: 2, shards: 2, config: "invalidation: off"})
)

// shared returns a function that gives each test a handle of the same cluster. Those tests do not call t.Parallel, so
// they have all ended when the tests with clusters of their own begin.
func shared(p plan) func(testing.TB) *cluster {
	get := rig.Shared(func(t testing.TB) *cluster { return install(t, p) })
	return func(t testing.TB) *cluster {
		t.Helper()
		return get(t).handle(t)
	}
}
