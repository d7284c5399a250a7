package adminclient

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/nearcache"
	"ringside/sidecar/admin"
)

func TestAWaitFollowsOnlyItsOwnNearChange(t *testing.T) {
	record := func(keyspace string, state admin.NearState, lease float64) []admin.NearRecord {
		return []admin.NearRecord{{Keys: nearcache.Keys{Keyspace: keyspace}, State: state, LeaseMS: lease}}
	}
	starting, stopping := record("user", admin.NearStarting, 5), record("user", admin.NearStopping, 0)
	const done, displaced = `"" <nil>`, "another command has changed keyspace user"
	for name, test := range map[string]struct {
		changed, listed []admin.NearRecord
		want            string
	}{
		"under way":            {starting, starting, `"the near cache is starting for keyspace user" <nil>`},
		"settled":              {starting, record("user", admin.NearOn, 5), done},
		"off, and not listed":  {stopping, record("order", admin.NearStarting, 5), done},
		"given another lease":  {starting, record("user", admin.NearOn, 9), displaced},
		"turned off meanwhile": {starting, nil, displaced},
	} {
		records, err := followNear(test.changed, test.listed)
		if got := fmt.Sprintf("%q %v", nearProgress(records), err); !strings.Contains(got, test.want) {
			t.Errorf("%s: %s", name, got)
		}
	}
}
