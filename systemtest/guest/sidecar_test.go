package guest

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/rig"
)

// A sidecar adds what these tests ask of one.
type sidecar struct {
	*rig.Sidecar
	c *cluster
}

// reload hands the sidecar the present plan, and reports whether the sidecar has accepted it.
func (s *sidecar) reload() (accepted bool) {
	s.c.t.Helper()
	const taken, refused = `configuration reloaded" changed=`, "reload failed"
	before := s.Printed()
	more := func(line string) bool { return strings.Count(s.Printed(), line) > strings.Count(before, line) }
	rig.Must(s.c.t, s.Reload())
	rig.Eventually(s.c.t, func() error {
		if accepted = more(taken); !accepted && !more(refused) {
			return fmt.Errorf("%s has not read its configuration", s.Name)
		}
		return nil
	})
	return accepted
}

// cached reads a row, and says why its copy may end before rig.Limit; nil if it lasts, or its absence is cached.
func (s *sidecar) cached(key string) error {
	s.c.t.Helper()
	s.Try("GET", key)
	const absent = -2
	if life := rig.Decode[float64](s.c.t, s.Try("TTL", key)); life != absent && life < 2*rig.Limit.Seconds() {
		return fmt.Errorf("the copy of %s has %v s to live", key, life)
	}
	return nil
}

// numbered returns the keys name:1 to name:n.
func numbered(name string, n int) (keys []string) {
	for id := 1; id <= n; id++ {
		keys = append(keys, fmt.Sprintf("%s:%d", name, id))
	}
	return keys
}

// following says why the sidecar does not trust the invalidation of some shard; nil if it trusts all.
func (s *sidecar) following() error {
	s.c.t.Helper()
	type shard struct {
		State    string
		Degraded bool
	}
	page := s.Page("/invalidation")
	shards := rig.Decode[struct{ Shards []shard }](s.c.t, page).Shards
	untrusted := func(x shard) bool { return x.Degraded || x.State != "active" && x.State != "standby" }
	if len(shards) < len(s.c.Plan.Shards) || slices.ContainsFunc(shards, untrusted) {
		return fmt.Errorf("the invalidation at %s: %s", s.Name, page)
	}
	return nil
}
