package servers

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/rig"
)

// logged returns the lines of all sidecars of the test that have all the parts.
func (r *fixture) logged(parts ...string) (found []string) {
	for _, c := range r.clusters {
		for line := range strings.Lines(c.Log.String()) {
			if rig.ContainsAll(line, parts...) {
				found = append(found, line)
			}
		}
	}
	return found
}

// deletions returns the warnings with which sidecars report that they have deleted keys. It leaves out keys that a
// hand-over has stored on another server first.
func (r *fixture) deletions() []string {
	return slices.DeleteFunc(r.logged(`level=WARN msg="keys were deleted from a cache server"`), func(line string) bool {
		return strings.Contains(line, "their new owner has stored them")
	})
}

func (r *fixture) wantNoDeletion() {
	r.Helper()
	if lines := r.deletions(); len(lines) > 0 {
		r.Fatalf("keys were deleted: %s", lines)
	}
}

// awaitDeletion waits for the one warning that counts the keys which were deleted from a server.
func (r *fixture) awaitDeletion(name string, keys int) {
	r.Helper()
	rig.Eventually(r, func() error {
		lines := r.deletions()
		if len(lines) != 1 || !strings.Contains(lines[0], fmt.Sprintf(" server=%s keys=%d ", name, keys)) {
			return fmt.Errorf("want one warning of %d keys on %s, got %q", keys, name, lines)
		}
		return nil
	})
}
