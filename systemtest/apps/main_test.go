package apps

import (
	"testing"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// Each of these prepares something when the first test asks for it, and returns its path.
var (
	nodeApps = rig.Shared(func(t testing.TB) string { return rig.NodeProject(t, "testdata/node") })
	ruby     = rig.Shared(func(t testing.TB) string { return rig.Interpreter(t, "ruby", "-e", `gem "sidekiq"`) })
	python   = rig.Shared(func(t testing.TB) string { return rig.Interpreter(t, "python3", "-c", "import celery, redis") })
)
