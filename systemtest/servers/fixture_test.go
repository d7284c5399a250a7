package servers

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// A fixture is a test with its clusters.
type fixture struct {
	testing.TB
	clusters []*cluster
}

// newFixture makes the test a parallel one.
func newFixture(t *testing.T) *fixture {
	t.Parallel()
	return &fixture{TB: t}
}

// eachCase runs test once for each case, with a fixture of its own.
func eachCase[T any](t *testing.T, cases map[string]T, test func(r *fixture, c T)) {
	t.Parallel()
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) { test(newFixture(t), cases[name]) })
	}
}

// withAndWithoutRows runs test for both kinds of cluster: with a catalog and a shard, and with cache servers only.
func withAndWithoutRows(t *testing.T, test func(r *fixture, rows bool)) {
	eachCase(t, map[string]bool{"rows": true, "no rows": false}, test)
}

func (r *fixture) freePort() int {
	r.Helper()
	port, err := childproc.FreePort()
	rig.Must(r, err)
	return port
}

// equal is a check for rig.Must and rig.Eventually.
func equal[T comparable](got, want T) error {
	if got != want {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return nil
}
