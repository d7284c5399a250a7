package guest

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards that status exits 0 after a pod is killed, while gossip still takes its sidecar for alive.
func TestAKilledSidecarIsOnlyAWarning(t *testing.T) {
	t.Parallel()
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2})
	c.awaitFollowing()
	_, killed := c.frozenFollower() // the one that does not follow the shard
	left := c.sidecars[0]
	if left == killed {
		left = c.sidecars[1]
	}
	rig.Must(t, killed.Kill())
	warning := "sidecar " + killed.Name + " seems to have ended"
	left.awaitStatusPage(warning)
	if got := left.Run("status"); got.Code != 0 || !strings.Contains(got.Stdout, warning) {
		t.Errorf("status: %+v", got)
	}
}
